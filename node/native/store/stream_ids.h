/* Stream IDs, which Python holds as one integer: ms * 2^64 + sequence. */
#ifndef HASHSLOT_STORE_STREAM_IDS_H
#define HASHSLOT_STORE_STREAM_IDS_H
#include "bridge/call.h"

typedef struct {
    uint64_t sequence, ms;
} StreamId;

enum { STREAM_ID_TEXT_MAX = 41 };

/* Convert a Python integer to an ID. Return false, with an exception set, unless it is from 0 to 2^128 - 1. */
bool stream_id_from_int(PyObject *number, StreamId *id);

/* Return a new Python integer for an ID, or NULL with MemoryError set. */
PyObject *stream_id_to_int(StreamId id);

/* Write an ID as `<ms>-<sequence>`, and return its length. */
size_t format_stream_id(char *to, StreamId id);

#endif
