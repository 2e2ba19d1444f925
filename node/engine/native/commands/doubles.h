/* Floating point numbers as clients write them and see them (scores). node/text/numbers.py defines both directions. */
#ifndef HASHSLOT_DOUBLES_H
#define HASHSLOT_DOUBLES_H
#include "commands/handler.h"

#define DOUBLE_TEXT_MAX 32

/* Read a plain number, digits with a minus and a point at most, or `inf`. False for anything else, right or wrong. */
int read_double(const char *text, size_t size, double *number);
/* Whether numbers can be written. The first call needs memory, so a handler asks before it changes anything. */
int doubles_known(void);
/* Write a number as replies have it; how many bytes, 0 when Python has to do it. */
int write_double(char *to, double number);
/* A score in a reply: a double for RESP3, a text for RESP2. */
int reply_double(Call *call, double number);

#endif
