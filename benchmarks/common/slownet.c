/* slownet MICROSECONDS COMMAND...: runs COMMAND in a new network namespace, in which a connection to
 * 127.0.0.2 reaches 127.0.0.1 with this delay in each direction. The kernel need not have netem.
 *
 * Packets for 127.0.0.2 are routed to a TUN device. A relay returns each of them after the delay, with
 * source and destination exchanged, which keeps the checksums valid. COMMAND keeps this process ID. */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <linux/ip.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

#define WAITING_MAX 2048
#define SECOND_NS 1000000000LL

static const char SETUP[] =
    "set -e; PATH=$PATH:/usr/sbin:/sbin; cd /proc/sys/net/ipv4/conf/slow;"
    "echo 1 > route_localnet; echo 1 > accept_local;"
    "ip link set lo up; ip link set slow mtu 9000 txqueuelen 4096 up;"
    "ip address add 127.0.0.3/32 dev slow scope link;"
    "ip route add 127.0.0.2 dev slow src 127.0.0.1 table local";

static struct packet {
    int64_t due_ns;
    ssize_t size;
    union { struct iphdr header; char bytes[9000]; };
} waiting[WAITING_MAX];

static int64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * SECOND_NS + now.tv_nsec;
}

static void relay(int device, int64_t delay_ns) {
    for (size_t first = 0, end = 0;;) {
        struct packet *oldest = &waiting[first % WAITING_MAX];
        int64_t left_ns = first == end ? SECOND_NS : oldest->due_ns - now_ns();
        if (left_ns <= 0) {
            if (write(device, oldest->bytes, oldest->size) < 0) warn("a packet is lost");
            first++;
            continue;
        }
        struct pollfd event = {device, POLLIN, 0};
        struct timespec timeout = {left_ns / SECOND_NS, left_ns % SECOND_NS};
        if (ppoll(&event, end - first < WAITING_MAX ? 1 : 0, &timeout, NULL) <= 0) continue;
        struct packet *newest = &waiting[end % WAITING_MAX];
        newest->size = read(device, newest->bytes, sizeof newest->bytes);
        if (newest->size <= 0 || newest->header.version != 4) continue;
        uint32_t source = newest->header.saddr;
        newest->header.saddr = newest->header.daddr;
        newest->header.daddr = source;
        newest->due_ns = now_ns() + delay_ns;
        end++;
    }
}

int main(int count, char **arguments) {
    if (count < 3) errx(2, "usage: slownet MICROSECONDS COMMAND...");
    if (unshare(CLONE_NEWNET)) err(1, "cannot create a network namespace");
    struct ifreq request = {.ifr_name = "slow", .ifr_flags = IFF_TUN | IFF_NO_PI};
    int device = open("/dev/net/tun", O_RDWR | O_CLOEXEC);
    if (device < 0 || ioctl(device, TUNSETIFF, &request)) err(1, "/dev/net/tun");
    if (system(SETUP)) errx(1, "cannot configure the network namespace");
    pid_t command = getpid();
    if (fork() == 0) {
        setsid(); /* Ctrl-C must leave the network to servers that are stopping. */
        prctl(PR_SET_TIMERSLACK, 1);
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        if (getppid() == command) relay(device, atoll(arguments[1]) * 1000);
        _exit(0);
    }
    execvp(arguments[2], arguments + 2);
    err(1, "%s", arguments[2]);
}
