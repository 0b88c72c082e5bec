// Preloaded so that the sync of each file whose path contains FAILING_SYNC fails.
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int descriptor) {
    char link[32], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    if (readlink(link, path, sizeof path - 1) < 0) return -1;
    if (!strstr(path, getenv("FAILING_SYNC"))) return syscall(SYS_fsync, descriptor);
    errno = EIO;
    return -1;
}
