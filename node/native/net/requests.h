/* Parsing a client's bytes into requests. Sockets and the slow path are handled in Cython (net/service.pxi).
 *
 * A batch of requests is parsed first, and the memory that they will touch is prefetched. net/execute.h then executes it. */
#ifndef HASHSLOT_NET_REQUESTS_H
#define HASHSLOT_NET_REQUESTS_H
#include "net/engine.h"

/* Parse requests from `chunk`, starting at `offset`, into the engine's batch, and prefetch their keys. */
void parse_batch(Engine *engine, const char *chunk, size_t size, size_t offset);

/* Bytes received from one client. prefetch_first_requests fills in the table and hash of the first request's key. */
typedef struct {
    const char *chunk;
    ptrdiff_t size;
    const SlotTables *slots;
    const Table *table;
    uint64_t hash;
} ReceivedChunk;

/* Prefetch the key of the first request of each of `count` clients, as parse_batch does for one client's pipeline. */
void prefetch_first_requests(Engine *engine, ReceivedChunk *chunks, int count);

#endif
