// Preloaded into a node for the faults that leave its TCP ports alive. While the file that
// ISOLATED_FILE names exists, it loses all datagrams. While that of HUNG_FILE does, syncs hang.
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_on(const char *variable) {
    const char *file = getenv(variable);
    return file && !access(file, F_OK);
}

ssize_t sendmsg(int socket, const struct msghdr *message, int flags) {
    // Only a datagram names its destination.
    if (message->msg_name && is_on("ISOLATED_FILE")) return message->msg_iov->iov_len;
    return syscall(SYS_sendmsg, socket, message, flags);
}

int recvmmsg(int socket, struct mmsghdr *messages, unsigned count, int flags,
             struct timespec *wait) {
    for (;;) {
        int received = syscall(SYS_recvmmsg, socket, messages, count, flags, wait);
        if (received <= 0 || !is_on("ISOLATED_FILE")) return received;
    }
}

static int sync_unless_hung(long call, int file) {
    while (is_on("HUNG_FILE")) usleep(50000);
    return syscall(call, file);
}

int fsync(int file) { return sync_unless_hung(SYS_fsync, file); }

int fdatasync(int file) { return sync_unless_hung(SYS_fdatasync, file); }
