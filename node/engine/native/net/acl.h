/* What a user who may not do everything may do for sure: node/access/quick.py says it of the usual commands, on keys of the
 * usual patterns. Whatever is not in here is for Python, which refuses it or not.
 */
#ifndef HASHSLOT_GRANTED_H
#define HASHSLOT_GRANTED_H
#include "commands/handler.h"

enum { COMMANDS = 160 };                 /* room for so many commands with a native handler */
enum { ASK = -2, NO_KEYS = -1 };         /* what else `needs` may say */

/* Keys that are this text, or begin so, and what may be done with them. */
typedef struct { const char *text; size_t size; int access, is_open; } Pattern;

typedef struct {
    signed char needs[COMMANDS];         /* what a command does with its keys: bits of `access` */
    int every_key;                       /* all of that may be done with any key */
    int count;
    Pattern *patterns;
} Granted;

/* Whether a request, of the command with this number, is among it. */
int is_granted(const Granted *granted, int number, const Request *request);

#endif
