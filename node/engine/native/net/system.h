/* The system calls that the socket code uses. Only Linux has epoll. Elsewhere stubs take its place, and TransportAdapter
 * serves the clients. */
#ifndef HASHSLOT_NET_SYSTEM_H
#define HASHSLOT_NET_SYSTEM_H

#include <errno.h>
#include <stdint.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#ifdef __linux__
#include <sys/epoll.h>
#include <sys/ioctl.h>
#include <sys/timerfd.h>

/* Return a timer that reports each expiry to `epoll` as one event whose `data.ptr` is NULL, or -1. */
static inline int create_timer(int epoll) {
    int timer = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC | TFD_NONBLOCK);
    if (timer < 0 || !epoll_ctl(epoll, EPOLL_CTL_ADD, timer, &(struct epoll_event){EPOLLIN | EPOLLET, {NULL}})) return timer;
    close(timer);
    return -1;
}

/* Make a timer expire in `ns` nanoseconds, which must be less than a second, instead of when it was set to. Return 0 or -1.
 */
static inline int set_timer(int timer, long ns) {
    return timerfd_settime(timer, 0, &(struct itimerspec){{0, 0}, {0, ns}}, NULL);
}

/* Return whether the kernel has transmitted everything written to a socket, so that it arrives even if this process is
 * killed. */
static inline int is_send_queue_empty(int fd) {
    int unsent = 0;
    return ioctl(fd, 0x894B /* SIOCOUTQNSD */, &unsent) || !unsent;
}
#else
typedef union {
    void *ptr;
} epoll_data_t;

struct epoll_event {
    uint32_t events;
    epoll_data_t data;
};

enum { EPOLLIN = 1, EPOLLOUT = 4, EPOLL_CTL_ADD = 1, EPOLL_CTL_DEL, EPOLL_CTL_MOD, EPOLL_CLOEXEC = 0 };

static inline int is_send_queue_empty(int fd) {
    (void)fd;
    return 1;
}

static inline int create_timer(int epoll) {
    (void)epoll;
    return -1;
}

static inline int set_timer(int timer, long ns) {
    (void)timer;
    (void)ns;
    return -1;
}

static inline int epoll_create1(int flags) {
    (void)flags;
    errno = ENOSYS;
    return -1;
}

static inline int epoll_ctl(int epoll, int how, int fd, struct epoll_event *event) {
    (void)epoll;
    (void)how;
    (void)fd;
    (void)event;
    return -1;
}

static inline int epoll_wait(int epoll, struct epoll_event *events, int count, int ms) {
    (void)epoll;
    (void)events;
    (void)count;
    (void)ms;
    return -1;
}
#endif

#ifndef MSG_NOSIGNAL
#define MSG_NOSIGNAL 0
#endif

/* Sleep for `ns` nanoseconds, which must be less than a second. */
static inline void sleep_ns(long ns) { nanosleep(&(struct timespec){0, ns}, NULL); }

/* Return the time of a system clock in nanoseconds. */
static inline int64_t clock_ns(int clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

#endif
