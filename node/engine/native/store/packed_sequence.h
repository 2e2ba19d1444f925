/* Small lists and sorted sets: one text that holds everything, either in the entry itself (kinds LIST and ZSET) or, after
 * Python had to do with it, in the bytes object of a Python object. Both look the same from here.
 *
 *     Small list;
 *     if (!small_read(entry, &LIST_FORM, &list) || list.unsettled) return DECLINED;
 *     char *to = small_change(call, request, at, &list, size, count, listpack);     // new room; the old text is still there
 *     ...                                                                           // fill it, out of the old one
 *     small_changed(&list);                                                         // the old text is freed
 */
#ifndef HASHSLOT_SMALL_H
#define HASHSLOT_SMALL_H
#include "bridge/pyclass.h"
#include "store/packed.h"

/* How one kind of collection is held. The slots of its class: that of the packed text (None while it is not packed), of the
 * number of elements, of what is False once its form is settled, and for lists of the size as a listpack. */
typedef struct {
    unsigned kind;
    Class *class;
    int packed, count, unsettled, listpack;     /* listpack: -1 where there is none */
} Form;

#define NARROW 0x80000000u          /* in the count that an entry begins with */

typedef struct {
    const Form *form;
    PyObject *object;               /* NULL when it lies in the entry */
    int unsettled;                  /* it comes from a file, and Python has to choose its form before it changes */
    const char *text;
    size_t size;
    int64_t count, listpack;
    int narrow;                     /* the scores of a sorted set have four bytes each, not eight */
    void *before;                   /* the entry or the bytes object that is to be freed */
} Small;

/* What is in an entry. False when it is something else, or a collection that is not packed. */
int small_read(const Entry *entry, const Form *form, Small *small);
/* Room for another text of `size` bytes, and its numbers. at: of the key, NULL for one that is made now. NULL without memory, and
 * nothing has changed. */
char *small_change(Call *call, Request *r, uint64_t *at, Small *small, size_t size, int64_t count, int64_t listpack);
void small_changed(Small *small);

/* Texts of elements with a zero byte before, between and behind them: `at` is the zero byte before some element. */
static inline const char *element_end(const char *at, const char *end) { return memchr(at + 1, 0, (size_t)(end - at - 1)); }
const char *elements_skip(const char *at, int64_t count);       /* the zero byte before the element that is `count` further on */
const char *elements_back(const char *at, int64_t count);       /* the same backwards */

/* One of many elements of a reply. */
static inline int reply_element(Call *call, const char *text, size_t size) {
    char *to = buffer_room(call->out, size + 26);
    if (!to) return DECLINED;
    char *from = to;
    *to++ = '$';
    if (size < 10) *to++ = (char)('0' + size);
    else if (size < 100) {
        *to++ = (char)('0' + size / 10);
        *to++ = (char)('0' + size % 10);
    } else to += write_number(to, (int64_t)size);
    memcpy(to, "\r\n", 2);
    memcpy(to + 2, text, size);
    memcpy(to + 2 + size, "\r\n", 2);
    call->out->size += (size_t)(to - from) + size + 4;
    return DONE;
}

#endif
