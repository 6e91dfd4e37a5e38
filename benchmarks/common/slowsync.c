/* slowsync MICROSECONDS COMMAND...: runs COMMAND with a delay before each fsync, fdatasync and msync.
 *
 * A seccomp filter reports these calls to a supervisor process, which lets each continue after the
 * delay. Only the calling thread waits. COMMAND keeps this process ID. Needs Linux 5.5. */
#define _GNU_SOURCE
#include <err.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define WAITING_MAX 256
#define SECOND_NS 1000000000LL
#ifndef SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
#define SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV (1UL << 5)
#endif
#define REPORT(call) \
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1), BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF)

static int64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * SECOND_NS + now.tv_nsec;
}

/* Returns the descriptor on which the syncs of this process and its children are reported. */
static int install_filter(void) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        REPORT(SYS_fsync), REPORT(SYS_fdatasync), REPORT(SYS_msync),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {sizeof rules / sizeof *rules, rules};
    unsigned long flags = SECCOMP_FILTER_FLAG_NEW_LISTENER;
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    /* Without the second flag (Linux 5.19), a signal of Go's scheduler restarts the delay. */
    int reports = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER,
                          flags | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV, &program);
    if (reports < 0) reports = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &program);
    if (reports < 0) err(1, "cannot install a seccomp filter");
    return reports;
}

/* Lets the reported calls continue in their order, until the process `command` ends. */
static void supervise(int reports, int command, int64_t delay_ns) {
    struct { uint64_t id; int64_t due_ns; } waiting[WAITING_MAX];
    for (size_t first = 0, end = 0;;) {
        int64_t left_ns = first == end ? SECOND_NS : waiting[first % WAITING_MAX].due_ns - now_ns();
        if (left_ns <= 0) {
            struct seccomp_notif_resp answer = {
                .id = waiting[first++ % WAITING_MAX].id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
            ioctl(reports, SECCOMP_IOCTL_NOTIF_SEND, &answer);
            continue;
        }
        struct pollfd events[] = {{command, POLLIN, 0}, {reports, POLLIN, 0}};
        struct timespec timeout = {left_ns / SECOND_NS, left_ns % SECOND_NS};
        ppoll(events, end - first < WAITING_MAX ? 2 : 1, &timeout, NULL);
        if (events[0].revents) return;
        struct seccomp_notif call = {0};
        if (events[1].revents & POLLIN && !ioctl(reports, SECCOMP_IOCTL_NOTIF_RECV, &call)) {
            waiting[end % WAITING_MAX].id = call.id;
            waiting[end++ % WAITING_MAX].due_ns = now_ns() + delay_ns;
        }
    }
}

int main(int count, char **arguments) {
    if (count < 3) errx(2, "usage: slowsync MICROSECONDS COMMAND...");
    int command = syscall(SYS_pidfd_open, getpid(), 0);
    if (command < 0) err(1, "pidfd_open");
    int reports = install_filter();
    /* The supervisor is not a child of COMMAND, so that its CPU time is not counted. */
    if (fork() == 0) {
        if (fork() == 0) supervise(reports, command, atoll(arguments[1]) * 1000);
        _exit(0);
    }
    wait(NULL);
    execvp(arguments[2], arguments + 2);
    err(1, "%s", arguments[2]);
}
