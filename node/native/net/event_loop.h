/* Lets the engine wait for events in place of uvloop, so that a request costs one epoll_wait and no Python code.
 *
 * This follows libuv's recipe for embedding a loop: watch the loop's descriptor, wait no longer than its timeout, and
 * then let it run one iteration without blocking. Its callbacks therefore run no later than if it had waited itself.
 * libuv's public functions are looked up in uvloop's module at run time. */
#ifndef HASHSLOT_NET_EVENT_LOOP_H
#define HASHSLOT_NET_EVENT_LOOP_H
#include <Python.h>
#include <stdbool.h>

/* Prepare to embed the uv_loop_t `loop` of the uvloop module at `path`, which must be the only one of this process.
 * Return the loop's epoll descriptor, or -1 if that module is not suitable. */
int event_loop_open(const char *path, void *loop);

/* Make the loop call `wait(context)`, without the GIL, whenever it would block, and then not block. Return false if out of
 * memory. */
bool event_loop_embed(void (*wait)(void *context), void *context);

/* Let the loop block again. This must be called before it is closed. */
void event_loop_release(void);

/* Return for how many ms the loop has nothing to do unless its descriptor becomes readable, or -1 for no limit. Only
 * `wait` may call this. */
int event_loop_timeout_ms(void);

/* Refresh the time that the loop caches for `loop.time()`. `wait` must call this whenever it has blocked. */
void event_loop_update_time(void);

#endif
