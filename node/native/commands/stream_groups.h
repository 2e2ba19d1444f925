/* Consumer groups as handlers see them. node/types/streams/groups.py defines them.
 *
 * Groups and consumers are Python objects, and their pending entries lists are tables (store/zset_table.h). A member is an
 * ID in big-endian order, and its score is the ID's milliseconds. In a group's list, the payload is the delivery time and
 * the delivery count, of 8 bytes each, followed by the name of the consumer. All changes are staged in the journal. */
#ifndef HASHSLOT_COMMANDS_STREAM_GROUPS_H
#define HASHSLOT_COMMANDS_STREAM_GROUPS_H
#include "commands/stream_value.h"
#include "store/zset_table.h"

#define ENTRIES_READ_UNKNOWN (-1)

/* An open consumer group. `object` is NULL if the stream or the group does not exist. */
typedef struct {
    PyObject *object;
    const Slice *key, *name;
    ZsetTable *pending;
    StreamId last_id; /* this and `entries_read` are stored by stage_group_position */
    int64_t entries_read;
} StreamGroup;

/* An open consumer. `object` is NULL if it does not exist. */
typedef struct {
    PyObject *object;
    Slice name;
    ZsetTable *pending;
    int is_new; /* whether consumer_open_for_request has created it */
} StreamConsumer;

/* A pending entry, as in `Delivery`. */
typedef struct {
    int64_t time_ms, count;
    Slice consumer;
} Delivery;

/* Opening: each returns false if the handler must decline --------------------------------------------------------------- */

int group_open(const Stream *stream, const Slice *name, StreamGroup *group);

/* Open the stream at argv[1] for writing and its group argv[2], and count the lookup as a read, like `lookup_group`. */
int open_stream_and_group(Call *call, Request *r, Stream *stream, StreamGroup *group);

int consumer_open(const StreamGroup *group, const Slice *name, StreamConsumer *consumer);

/* Open a consumer to which entries will be assigned, and stage its `seen-time`. A new consumer is staged, and counts as
 * one change. */
int consumer_open_for_request(Call *call, const StreamGroup *group, const Slice *name, StreamConsumer *consumer);

/* Like `Stream.estimate_entries_read`, for a stream that is not empty. */
int64_t estimate_entries_read(const StreamCounters *stream, StreamId id);

/* Pending entries ------------------------------------------------------------------------------------------------------- */

/* Return the entry of a pending ID, or NULL if it is not pending. */
Entry *pending_find(const ZsetTable *pending, StreamId id);

/* Position *cursor at the first pending ID at or after `id`. Return false if there is none. */
int pending_seek(const ZsetTable *pending, StreamId id, TreeCursor *cursor);

/* Set *next to the first pending ID after `id`. Return false if there is none. Unlike a cursor, this allows changes. */
int pending_next_id(const ZsetTable *pending, StreamId id, StreamId *next);

static inline StreamId pending_id(const Entry *e) {
    return (StreamId)__builtin_bswap64(load8(entry_key(e))) << 64 | __builtin_bswap64(load8(entry_key(e) + 8));
}

/* Return the delivery of an entry of a group's list. */
static inline Delivery pending_delivery(const Entry *e) {
    Slice payload = entry_payload(e);
    return (Delivery){
        (int64_t)load8(payload.data), (int64_t)load8(payload.data + 8), {payload.data + 16, payload.size - 16}};
}

/* Return a delivery count increased by one, up to its maximum. */
static inline int64_t next_delivery_count(int64_t count) { return count + (count < INT64_MAX); }

/* Reply with the summary of XPENDING. */
int reply_pending_summary(Call *call, const StreamGroup *group);

/* Look for groups that still need an entry: those in which it is pending and, if `or_unread`, those that have not read it.
 * Return 1 if there is one, 0 if not, or -1 if the handler must decline. */
int is_entry_referenced(const Stream *stream, StreamId id, int or_unread);

/* Changes: each returns false if the handler must decline --------------------------------------------------------------- */

/* Add a group without consumers, whose name is new, to a stream that is not packed. */
int stage_group(const Stream *stream, const Slice *name, StreamId last_id, int64_t entries_read);

/* Make an entry pending for a consumer, like `ConsumerGroup.assign`. Declines if XREADGROUP's CLAIM option has made the
 * group keep a heap of idle times. */
int stage_assignment(const StreamGroup *group, const StreamConsumer *consumer, StreamId id, int64_t time_ms, int64_t count);

/* Release an entry from its consumer, like `ConsumerGroup.nack`. Declines like stage_assignment. */
int stage_nack(const StreamGroup *group, StreamId id, int64_t count);

/* Remove an entry of the group's list from that list and from its consumer's. */
int stage_acknowledgement(const StreamGroup *group, Entry *e);

/* Set a consumer's `active-time` to now. */
int stage_consumer_activity(const Call *call, const StreamConsumer *consumer);

int stage_group_position(const StreamGroup *group);

/* Propagation, like the functions of the same names in node/commands/streams/common.py ---------------------------------- */

/* Each returns false if out of memory. If `id_text` is NULL, `id` is formatted. */
bool propagate_delivery(Call *call, const StreamGroup *group, StreamId id, const Slice *id_text, Delivery delivery);
bool propagate_group_position(Call *call, const StreamGroup *group);
bool propagate_new_consumer(Call *call, const StreamGroup *group, const StreamConsumer *consumer);

#endif
