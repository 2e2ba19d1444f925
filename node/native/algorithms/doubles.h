/* Parsing and formatting of floating-point numbers (scores). node/text/numbers.py defines both directions. */
#ifndef HASHSLOT_COMMANDS_DOUBLES_H
#define HASHSLOT_COMMANDS_DOUBLES_H
#include "bridge/call.h"

#define DOUBLE_TEXT_MAX 32

/* Parse a decimal number (digits, with an optional sign, point and exponent) or `inf`. Return false for anything else,
 * valid or not, and for a number that is out of range. */
int parse_double(const char *text, size_t size, double *number);

/* Load the table that format_double needs, and return whether it is available. The first call allocates, so a handler
 * calls this before it changes anything. */
int init_double_formatting(void);

/* Format a number as it appears in replies. Return its length, or 0 if Python must format it. */
int format_double(char *to, double number);

/* Reply with a score: a double in RESP3, a bulk string in RESP2. */
int reply_double(Call *call, double number);

/* Format a number with 1 to 17 `decimals`, like printf's %f, and return its length. Its digits must fit in 64 bits. */
int format_fixed(char *to, double number, int decimals);

#endif
