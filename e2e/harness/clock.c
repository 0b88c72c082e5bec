// Preloaded so that a test's records are old enough to be pruned and to expire. DAYS_AGO and
// SECONDS_AGO set the wall clock back. The monotonic clock skips seven hours once SKIP_FILE exists.
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
    const char *days = getenv("DAYS_AGO"), *seconds = getenv("SECONDS_AGO"), *file = getenv("SKIP_FILE");
    if (syscall(SYS_clock_gettime, clock, now)) return -1;
    if (clock == CLOCK_REALTIME && days) now->tv_sec -= atol(days) * 24 * 3600;
    if (clock == CLOCK_REALTIME && seconds) now->tv_sec -= atol(seconds);
    if (clock == CLOCK_MONOTONIC && file && !access(file, F_OK)) now->tv_sec += 7 * 3600;
    return 0;
}
