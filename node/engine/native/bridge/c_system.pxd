"""Cython declarations for net/system.h and net/borrowed_values.h."""

from libc.stdint cimport int64_t, uint32_t

from c_engine cimport Buffer

cdef extern from "net/borrowed_values.h":
    ctypedef struct BorrowedValues:
        Buffer *out
        int count
    BorrowedValues borrowed
    void copy_borrowed_values()
    ssize_t send_with_borrowed_values(int fd, size_t start)

cdef extern from "net/system.h" nogil:
    ctypedef union epoll_data_t:
        void *ptr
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
    int create_timer(int epoll)
    int set_timer(int timer, long ns)
    bint is_send_queue_empty(int fd)
    int MSG_NOSIGNAL, CLOCK_MONOTONIC, CLOCK_REALTIME
    void sleep_ns(long ns)
    int64_t clock_ns(int clock)
