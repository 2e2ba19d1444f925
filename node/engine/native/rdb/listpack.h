/* Redis's compact form of lists, as far as sizes and single elements go. node/persistence/listpack.py tells of the whole. */
#ifndef HASHSLOT_LISTPACK_H
#define HASHSLOT_LISTPACK_H
#include "commands/handler.h"

#define LISTPACK_AROUND 7           /* bytes beside the elements */

/* How many bytes an element takes. */
size_t listpack_number_size(int64_t number);
size_t listpack_text_size(const char *text, size_t size);

/* Write an element, in the smallest form that Redis would give it; where the next one begins. A text that is the canonical form of a
 * number is written as one. */
char *listpack_number(char *to, int64_t number);
char *listpack_text(char *to, const char *text, size_t size);
#define LISTPACK_NUMBER_MAX 10
#define LISTPACK_TEXT_AROUND 10     /* bytes beside a text, at most */
/* The length of an element of `size` bytes behind it, in seven bits each, to be read backwards. */
char *listpack_tail(char *to, size_t size);

/* Reading one: open it, take elements until there is none, and ask whether it ended as it should. Whoever finds something odd lets
 * Python say what it is. */
typedef struct {
    const uint8_t *at, *end;            /* what comes next, and the end mark */
    int64_t count, announced;
    int is_number;                      /* of the element that was read last */
    int64_t number;
    Text text;                          /* of one that is no number */
    char digits[24];
} Pack;
int pack_open(Pack *pack, const Text *listpack);
int pack_item(Pack *pack);                              /* as it stands */
int pack_next(Pack *pack, Text *element);               /* as a text, good until the next one */
int pack_is_read(const Pack *pack);

/* The bytes and the elements that a node of a list may have by the setting list-max-listpack-size. */
void listpack_limits(int64_t setting, int64_t *size, int64_t *count);
/* Those beyond which nothing is added to one: a number of elements means 8 KiB at the most. */
void listpack_room(int64_t setting, int64_t *size, int64_t *count);
#define LISTPACK_NO_LIMIT (1ll << 62)

#endif
