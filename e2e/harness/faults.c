// Preloaded so that a directory bucket keeps what a backup normally leaves only when it is
// interrupted. Deletes are refused, as under a retention policy. With SLOW_READS, the monotonic
// clock skips 40 s whenever an object is opened.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static _Atomic long skipped;

int unlink(const char *path) {
    // An upload is staged as NAME#NUMBER.
    if (strchr(path, '#')) return syscall(SYS_unlinkat, AT_FDCWD, path, 0);
    errno = EPERM;
    return -1;
}

int open64(const char *path, int flags, ...) {
    if (getenv("SLOW_READS") && strstr(path, "/objects/")) skipped += 40;
    return syscall(SYS_openat, AT_FDCWD, path, flags, 0666);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    if (syscall(SYS_clock_gettime, clock, now)) return -1;
    if (clock == CLOCK_MONOTONIC) now->tv_sec += skipped;
    return 0;
}
