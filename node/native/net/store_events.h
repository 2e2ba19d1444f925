/* The keyspace notifications "new", "overwritten" and "type_changed". Handlers do not report them, so they are derived
 * from the state of a write's keys before it ran. `KeyspaceNotifier.notify_store` defines them. Commands for which that
 * does not give Python's events have the trait REPORTS_STORES_IN_PYTHON. */
#ifndef HASHSLOT_NET_STORE_EVENTS_H
#define HASHSLOT_NET_STORE_EVENTS_H
#include "net/engine.h"

/* Record the state of the keys of a write that is about to run. Return false if there are too many. */
bool record_key_states(Engine *engine, const Request *request);

/* Publish the notifications that precede `event`, a change that the handler has reported. */
void publish_store_events(Engine *engine, const KeyEvent *event);

#endif
