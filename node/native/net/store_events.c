/* Notifications about new and overwritten keys. net/store_events.h documents the public functions. */
#include "net/store_events.h"
#include "bridge/pyvalue.h"

bool record_key_states(Engine *engine, const Request *r) {
    engine->key_state_count = 0;
    FOR_EACH_KEY (r, i) {
        if (engine->key_state_count == KEY_STATES_MAX) return false;
        const uint64_t *bucket = table_find(r->table, key_hash_at(r, i), r->argv[i].data, r->argv[i].size);
        const Entry *e = bucket ? bucket_entry(*bucket) : NULL;
        int is_string = e && (entry_kind(e) == STRING || entry_kind(e) == INTEGER || is_bytearray(e));
        engine->key_states[engine->key_state_count++] = (KeyState){r->argv[i], e != NULL, is_string};
    }
    return true;
}

static void publish(Engine *engine, const Slice *key, const char *name) {
    engine->hooks.publish_event(engine, &(KeyEvent){*key, name});
}

void publish_store_events(Engine *engine, const KeyEvent *event) {
    const Slice *key = &event->key;
    KeyState *state = engine->key_states, *end = state + engine->key_state_count;
    while (state < end && (state->key.size != key->size || memcmp(state->key.data, key->data, key->size))) state++;
    if (state == end || !event->name) return;
    int is_set = !strcmp(event->name, "set");
    if (!state->exists) publish(engine, key, "new");
    else if (is_set) {
        publish(engine, key, "overwritten");
        if (!state->is_string) publish(engine, key, "type_changed");
    }
    state->exists = 1;
    state->is_string |= is_set;
}
