// Preloaded so that programs live through years in minutes. It adds the seconds in the file
// CRETO_CLOCK_FILE to the wall clock and to the monotonic clock, so that timers fire after a step.
//
// The kernel knows nothing of those seconds. They are therefore subtracted from each absolute
// deadline, and the waits of timers are cut short, so that a sleeping thread notices a step.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define MAX_WAIT_MS 100
#define SECOND_NS 1000000000L
// The C library's own version of a function.
#define REAL(name)                                     \
    ({                                                 \
        static __typeof__(name) *real;                 \
        real ? real : (real = dlsym(RTLD_NEXT, #name)); \
    })

static const volatile int64_t *offset;

__attribute__((constructor)) static void map_offset(void) {
    int file = open(getenv("CRETO_CLOCK_FILE"), O_RDONLY | O_CLOEXEC);
    void *mapped = mmap(NULL, sizeof *offset, PROT_READ, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) abort();
    close(file);
    offset = mapped;
}

static int64_t seconds_ahead(void) { return offset ? *offset : 0; }

static struct timespec kernel_time(const struct timespec *deadline) {
    struct timespec time = {deadline->tv_sec - seconds_ahead(), deadline->tv_nsec};
    return time.tv_sec < 0 ? (struct timespec){0, 0} : time;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int counts_cpu = clock < 0 || clock == CLOCK_PROCESS_CPUTIME_ID || clock == CLOCK_THREAD_CPUTIME_ID;
    if (REAL(clock_gettime)(clock, now)) return -1;
    if (!counts_cpu) now->tv_sec += seconds_ahead();
    return 0;
}

int gettimeofday(struct timeval *now, void *zone) {
    struct timespec exact;
    clock_gettime(CLOCK_REALTIME, &exact);
    *now = (struct timeval){exact.tv_sec, exact.tv_nsec / 1000};
    return 0;
}

time_t time(time_t *copy) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (copy) *copy = now.tv_sec;
    return now.tv_sec;
}

// Tokio waits here for its next timer, and reads the clock again whenever this returns.
int epoll_wait(int epoll, struct epoll_event *events, int count, int timeout_ms) {
    return REAL(epoll_wait)(epoll, events, count, timeout_ms > MAX_WAIT_MS ? MAX_WAIT_MS : timeout_ms);
}

// Rust's standard library waits with FUTEX_WAIT_BITSET, whose deadline is absolute.
long syscall(long number, ...) {
    long word[6];
    va_list arguments;
    va_start(arguments, number);
    for (int index = 0; index < 6; index++) word[index] = va_arg(arguments, long);
    va_end(arguments);
    int has_deadline = number == SYS_futex && (word[1] & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET && word[3];
    if (!has_deadline) return REAL(syscall)(number, word[0], word[1], word[2], word[3], word[4], word[5]);
    for (;;) {
        struct timespec deadline = kernel_time((struct timespec *)word[3]), soon;
        REAL(clock_gettime)(word[1] & FUTEX_CLOCK_REALTIME ? CLOCK_REALTIME : CLOCK_MONOTONIC, &soon);
        soon.tv_nsec += MAX_WAIT_MS * 1000000L;
        soon = (struct timespec){soon.tv_sec + soon.tv_nsec / SECOND_NS, soon.tv_nsec % SECOND_NS};
        int is_last = deadline.tv_sec < soon.tv_sec || (deadline.tv_sec == soon.tv_sec && deadline.tv_nsec <= soon.tv_nsec);
        long result = REAL(syscall)(number, word[0], word[1], word[2], is_last ? &deadline : &soon, word[4], word[5]);
        if (is_last || result != -1 || errno != ETIMEDOUT) return result;
    }
}

// RocksDB waits with these two.
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline) {
    return pthread_cond_clockwait(condition, mutex, CLOCK_REALTIME, deadline);
}

int pthread_cond_clockwait(pthread_cond_t *condition, pthread_mutex_t *mutex, clockid_t clock,
                           const struct timespec *deadline) {
    struct timespec time = kernel_time(deadline);
    return REAL(pthread_cond_clockwait)(condition, mutex, clock, &time);
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *deadline, struct timespec *rest) {
    struct timespec time = flags & TIMER_ABSTIME ? kernel_time(deadline) : *deadline;
    return REAL(clock_nanosleep)(clock, flags, &time, rest);
}
