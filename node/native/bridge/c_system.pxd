"""Cython declarations for net/system.h, net/event_loop.h and net/borrowed_values.h."""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from c_engine cimport Buffer

cdef extern from "net/borrowed_values.h":
    ctypedef struct BorrowedValues:
        Buffer *out
        int count
    BorrowedValues borrowed
    void copy_borrowed_values()
    ssize_t send_with_borrowed_values(int fd, size_t start)

cdef extern from "net/event_loop.h":
    int event_loop_open(const char *path, void *loop)
    bint event_loop_embed(void (*wait)(void *context) noexcept nogil, void *context)
    void event_loop_release()
    int event_loop_timeout_ms()
    void event_loop_update_time()

cdef extern from "net/system.h" nogil:
    ctypedef union epoll_data_t:
        void *ptr
        uint64_t u64
    struct epoll_event:
        uint32_t events
        epoll_data_t data
    int epoll_create1(int flags)
    int epoll_ctl(int epoll, int how, int fd, epoll_event *event)
    int epoll_wait(int epoll, epoll_event *events, int count, int ms)
    int EPOLLIN, EPOLLOUT, EPOLL_CTL_ADD, EPOLL_CTL_MOD, EPOLL_CTL_DEL, EPOLL_CLOEXEC
    ssize_t recv(int fd, void *to, size_t size, int flags)
    ssize_t send(int fd, const void *data, size_t size, int flags)
    int close(int fd)
    ctypedef struct SocketAddress:
        unsigned char ip[16]
        int port
    int accept_socket(int listener, SocketAddress *peer)
    bint read_local_address(int fd, SocketAddress *own)
    const char *format_ip(const SocketAddress *address, char *text, size_t size)
    bint is_send_queue_empty(int fd)
    bint has_input(int fd)
    int64_t get_input_age_ms(int fd)
    int MSG_NOSIGNAL, CLOCK_MONOTONIC, CLOCK_REALTIME
    void sleep_ns(long ns)
    int64_t clock_ns(int clock)
