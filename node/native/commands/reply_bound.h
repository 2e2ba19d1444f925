/* A bound on the reply of the running handler. A short request such as MGET k k k... can ask for more memory than the data
 * takes. Its handler then fails as if out of memory and declines, so that Python can refuse the request. */
#ifndef HASHSLOT_COMMANDS_REPLY_BOUND_H
#define HASHSLOT_COMMANDS_REPLY_BOUND_H
#include "commands/handler.h"

enum { NATIVE_REPLY_MAX = 32 << 20 };

/* `out` does not grow any further once it holds NATIVE_REPLY_MAX bytes after `start`. NULL while no handler runs. */
typedef struct {
    const Buffer *out;
    size_t start;
} ReplyBound;

extern __attribute__((visibility("hidden"))) ReplyBound reply_bound;

/* The size of the earlier replies of the transaction whose next command Python is about to run. */
extern __attribute__((visibility("hidden"))) size_t transaction_reply_size;

#endif
