/* Fast paths for reading and setting a whole JSON document that is stored as text (node/types/json.py). */
#include "algorithms/json_text.h"
#include "bridge/pyclass.h"

/* Set *text to the text of the JSON document in an entry. Return false if the document is open, or the entry holds another
 * type. */
static int get_document_text(const Entry *e, Slice *text) {
    if (entry_kind(e) == JSON) {
        *text = (Slice){entry_value(e), entry_value_size(e)};
        return 1;
    }
    PyObject *document = entry_instance(e, &DOCUMENT_CLASS);
    if (!document || !PyBytes_CheckExact(attr_get(document, &DOCUMENT_CLASS, DOCUMENT_TEXT))) return 0;
    *text = bytes_as_slice(attr_get(document, &DOCUMENT_CLASS, DOCUMENT_TEXT));
    return 1;
}

/* Return whether a path is the root: "$", or "." in the legacy syntax. */
static int is_root_path(const Slice *path) { return path->size == 1 && (*path->data == '$' || *path->data == '.'); }

/* Reply with `text` inside a JSON array, which is how a path that starts with "$" returns its matches. */
static int reply_as_only_match(Call *call, const Slice *text) {
    char *start = buffer_reserve(call->out, text->size + 28), *to = start;
    if (!start) return DECLINED;
    *to++ = '$';
    to += format_int64(to, (int64_t)text->size + 2);
    memcpy(to, "\r\n[", 3);
    memcpy(to + 3, text->data, text->size);
    memcpy(to + 3 + text->size, "]\r\n", 3);
    call->out->size += (size_t)(to - start) + text->size + 6;
    return DONE;
}

/* Fast path for JSON.GET of the root, without options. */
static int json_get_command(Call *call, Request *r) {
    uint64_t *bucket;
    Slice text;
    if (r->argc > 3 || (r->argc == 3 && !is_root_path(&r->argv[2])) || !find_for_read(call, r, &bucket)) return DECLINED;
    if (!bucket) return reply_nil(call);
    if (!get_document_text(bucket_entry(*bucket), &text)) return DECLINED;
    return r->argc == 3 && *r->argv[2].data == '$' ? reply_as_only_match(call, &text) : reply_slice(call, &text);
}

/* Fast path for JSON.SET of the root, with no option other than NX or XX. The key keeps its expiry time. */
static int json_set_command(Call *call, Request *r) {
    uint64_t *bucket;
    Slice text, old_text;
    int nx = r->argc == 5 && is_keyword(&r->argv[4], "NX"), xx = r->argc == 5 && is_keyword(&r->argv[4], "XX");
    if (r->argc != 4 + (nx || xx) || !is_root_path(&r->argv[2]) || r->argv[3].size > JSON_PACKED_BYTES_MAX) return DECLINED;
    if (!json_compact(&r->argv[3], &text) || !find_for_write(call, r, &bucket)) return DECLINED;
    if (bucket && !get_document_text(bucket_entry(*bucket), &old_text)) return DECLINED;
    if (bucket ? nx : xx) return reply_nil(call);
    if (!reply_ok(call)) return DECLINED;
    int64_t expire_at = bucket ? entry_expiry(bucket_entry(*bucket)) : -1;
    char *to = store_value(call, r->table, r->hash, &r->argv[1], bucket, JSON, text.size, expire_at, NULL);
    if (!to) return DECLINED;
    memcpy(to, text.data, text.size);
    key_modified(call, &r->argv[1], "json.set");
    return DONE;
}

static const HandlerSpec JSON_HANDLERS[] = {
    {"JSON.GET", json_get_command, CMD_READ},
    {"JSON.SET", json_set_command, CMD_WRITE},
    {0},
};
REGISTER_HANDLERS(JSON_HANDLERS)
