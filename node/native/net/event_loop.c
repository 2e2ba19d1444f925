/* Embeds uvloop's libuv loop. net/event_loop.h documents the public functions. */
#include "net/event_loop.h"
#include <dlfcn.h>

/* The public members of uv_handle_t, and values of uv_handle_type. Both are fixed for libuv 1.x. */
typedef struct {
    void *data, *loop;
    int type;
} Handle;

enum { UV_CHECK = 2, UV_IDLE = 6, UV_PREPARE = 9 };

/* Before 1.45, uv_backend_timeout may ignore descriptors that the loop has yet to add to its epoll. */
enum { VERSION_MIN = 0x012d00, VERSION_END = 0x020000 };

#define UV_FUNCTIONS(X)                                                                                                     \
    X(unsigned, version, (void))                                                                                            \
    X(int, backend_fd, (const void *loop))                                                                                  \
    X(int, backend_timeout, (const void *loop))                                                                             \
    X(void, update_time, (void *loop))                                                                                      \
    X(void, walk, (void *loop, void (*visit)(Handle *, void *), void *argument))                                            \
    X(size_t, handle_size, (int type))                                                                                      \
    X(int, is_active, (const Handle *))                                                                                     \
    X(void, close, (Handle *, void (*on_closed)(void *)))                                                                   \
    X(int, prepare_init, (void *loop, Handle *))                                                                            \
    X(int, prepare_start, (Handle *, void (*callback)(Handle *)))                                                           \
    X(int, idle_init, (void *loop, Handle *))                                                                               \
    X(int, idle_start, (Handle *, void (*callback)(Handle *)))                                                              \
    X(int, idle_stop, (Handle *))

static struct {
#define DECLARE(result, name, parameters) result(*name) parameters;
    UV_FUNCTIONS(DECLARE)
} uv;

static struct {
    void *loop;
    Handle *check;   /* uvloop's own: active while it has writes to send at the end of the iteration */
    Handle *prepare; /* runs just before the loop would block; NULL unless it is embedded */
    Handle *idle;    /* keeps the loop from blocking while it is active */
    void (*wait)(void *context);
    void *context;
} embedded;

/* If `handle` is a check handle, record it and count it in the int `count`. */
static void find_check_handle(Handle *handle, void *count) {
    if (handle->type != UV_CHECK) return;
    embedded.check = handle;
    ++*(int *)count;
}

int event_loop_open(const char *path, void *loop) {
    void *module = embedded.prepare ? NULL : dlopen(path, RTLD_LAZY | RTLD_NOLOAD);
    if (!module) return -1;
    int missing = 0, check_count = 0;
#define RESOLVE(result, name, parameters) missing |= !(*(void **)&uv.name = dlsym(module, "uv_" #name));
    UV_FUNCTIONS(RESOLVE)
    dlclose(module); /* Python keeps it loaded */
    if (missing || uv.version() < VERSION_MIN || uv.version() >= VERSION_END) return -1;
    embedded.loop = loop;
    uv.walk(loop, find_check_handle, &check_count);
    return check_count == 1 ? uv.backend_fd(loop) : -1;
}

static void do_nothing(Handle *handle) {}

/* Wait in place of the loop. */
static void on_prepare(Handle *handle) {
    uv.idle_stop(embedded.idle);
    embedded.wait(embedded.context);
    if (embedded.prepare) uv.idle_start(embedded.idle, do_nothing);
}

bool event_loop_embed(void (*wait)(void *context), void *context) {
    Handle *prepare = calloc(1, uv.handle_size(UV_PREPARE)), *idle = calloc(1, uv.handle_size(UV_IDLE));
    if (!prepare || !idle) {
        free(prepare);
        free(idle);
        return false;
    }
    embedded.wait = wait;
    embedded.context = context;
    uv.idle_init(embedded.loop, embedded.idle = idle);
    uv.prepare_init(embedded.loop, embedded.prepare = prepare);
    uv.prepare_start(prepare, on_prepare);
    return true;
}

void event_loop_release(void) {
    if (!embedded.prepare) return;
    uv.close(embedded.prepare, free);
    uv.close(embedded.idle, free);
    embedded.prepare = embedded.idle = NULL;
}

void event_loop_update_time(void) { uv.update_time(embedded.loop); }

int event_loop_timeout_ms(void) {
    if (uv.is_active(embedded.check)) return 0;
    event_loop_update_time();
    return uv.backend_timeout(embedded.loop);
}
