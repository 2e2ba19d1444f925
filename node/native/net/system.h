/* The system calls that the socket code uses. Only Linux has epoll. Elsewhere stubs take its place, and TransportAdapter
 * serves the clients. */
#ifndef HASHSLOT_NET_SYSTEM_H
#define HASHSLOT_NET_SYSTEM_H

#include <arpa/inet.h>
#include <errno.h>
#include <netinet/in.h>
#include <stdint.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

/* Return whether a non-blocking socket has unread data. */
static inline int has_input(int fd) {
    char byte;
    return recv(fd, &byte, 1, MSG_PEEK) > 0;
}

#ifdef __linux__
#include <netinet/tcp.h>
#include <sys/epoll.h>
#include <sys/ioctl.h>

/* Like accept, but the new socket is non-blocking and is closed on exec. */
static inline int accept_nonblocking(int listener, struct sockaddr *address, socklen_t *size) {
    return accept4(listener, address, size, SOCK_NONBLOCK | SOCK_CLOEXEC);
}

/* Return whether the kernel has transmitted everything written to a socket, so that it arrives even if this process is
 * killed. */
static inline int is_send_queue_empty(int fd) {
    int unsent = 0;
    return ioctl(fd, 0x894B /* SIOCOUTQNSD */, &unsent) || !unsent;
}

/* Return the time since data last reached a TCP socket, or 0 if that is unknown. */
static inline int64_t get_input_age_ms(int fd) {
    struct tcp_info info = {0};
    socklen_t size = sizeof info;
    return getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &size) ? 0 : info.tcpi_last_data_recv;
}
#else
typedef union {
    void *ptr;
    uint64_t u64;
} epoll_data_t;

struct epoll_event {
    uint32_t events;
    epoll_data_t data;
};

enum { EPOLLIN = 1, EPOLLOUT = 4, EPOLL_CTL_ADD = 1, EPOLL_CTL_DEL, EPOLL_CTL_MOD, EPOLL_CLOEXEC = 0 };

static inline int64_t get_input_age_ms(int fd) {
    (void)fd;
    return 0;
}

static inline int is_send_queue_empty(int fd) {
    (void)fd;
    return 1;
}

static inline int accept_nonblocking(int listener, struct sockaddr *address, socklen_t *size) {
    (void)listener;
    (void)address;
    (void)size;
    errno = ENOSYS;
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

/* The address of one end of a TCP connection. An IPv4 address is padded with zeros. */
typedef struct {
    unsigned char ip[16];
    int family, port;
} SocketAddress;

/* Convert an IPv4 or IPv6 address from the system's form. */
static inline void convert_address(const struct sockaddr_storage *from, SocketAddress *to) {
    const struct sockaddr_in *v4 = (const struct sockaddr_in *)from;
    const struct sockaddr_in6 *v6 = (const struct sockaddr_in6 *)from;
    int is_v6 = from->ss_family == AF_INET6;
    *to = (SocketAddress){.family = from->ss_family, .port = ntohs(is_v6 ? v6->sin6_port : v4->sin_port)};
    if (is_v6) memcpy(to->ip, &v6->sin6_addr, sizeof v6->sin6_addr);
    else memcpy(to->ip, &v4->sin_addr, sizeof v4->sin_addr);
}

/* Accept a TCP connection and store the peer's address. Return a non-blocking socket, or -1 with errno set. */
static inline int accept_socket(int listener, SocketAddress *peer) {
    struct sockaddr_storage address;
    int fd = accept_nonblocking(listener, (struct sockaddr *)&address, &(socklen_t){sizeof address});
    if (fd >= 0) convert_address(&address, peer);
    return fd;
}

/* Store the local address of a TCP socket. Return whether it has one. */
static inline int read_local_address(int fd, SocketAddress *own) {
    struct sockaddr_storage address;
    if (getsockname(fd, (struct sockaddr *)&address, &(socklen_t){sizeof address})) return 0;
    convert_address(&address, own);
    return 1;
}

/* Return the IP of `address` as text, in a buffer of `size` bytes. */
static inline const char *format_ip(const SocketAddress *address, char *text, size_t size) {
    return inet_ntop(address->family, address->ip, text, (socklen_t)size) ? text : "";
}

/* Sleep for `ns` nanoseconds, which must be less than a second. */
static inline void sleep_ns(long ns) { nanosleep(&(struct timespec){0, ns}, NULL); }

/* Return the time of a system clock in nanoseconds. */
static inline int64_t clock_ns(int clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

#endif
