/* Parsing and formatting of floating-point numbers (scores). node/text/numbers.py defines both directions. */
#ifndef HASHSLOT_COMMANDS_DOUBLES_H
#define HASHSLOT_COMMANDS_DOUBLES_H
#include "commands/handler.h"

#define DOUBLE_TEXT_MAX 32

/* Parse a plain decimal number (digits, with an optional minus sign and point) or `inf`. Return false for anything else,
 * valid or not. */
int parse_double(const char *text, size_t size, double *number);

/* Load the table that format_double needs, and return whether it is available. The first call allocates, so a handler
 * calls this before it changes anything. */
int init_double_formatting(void);

/* Format a number as it appears in replies. Return its length, or 0 if Python must format it. */
int format_double(char *to, double number);

/* Reply with a score: a double in RESP3, a bulk string in RESP2. */
int reply_double(Call *call, double number);

#endif
