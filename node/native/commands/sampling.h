/* Choosing random members, for SPOP, SRANDMEMBER and HRANDFIELD.
 *
 * A member is identified by a handle whose meaning is up to its collection; in a table it is the address of the entry. A
 * positive count chooses distinct members, or all of them in their order. A negative count allows repeats. */
#ifndef HASHSLOT_COMMANDS_SAMPLING_H
#define HASHSLOT_COMMANDS_SAMPLING_H
#include "commands/handler.h"

/* The chosen members. They are valid until the next sample is begun. */
typedef struct {
    uintptr_t *handles;
    int64_t count;
} Sample;

/* Parse the count at argv[index]. Return false if it is invalid, or so large that Python must check the reply's size. */
int parse_sample_count(const Request *r, int index, int64_t *count);

/* Start a sample of a collection of `size` members, whose handles the caller then writes to `sample->handles`. Return false
 * if out of memory. */
int begin_sample(Sample *sample, int64_t size, int64_t count);

/* Reduce the handles of all members to the chosen ones. */
void choose_sample(Sample *sample, int64_t count);

/* Choose from the fields of a table that is not empty, in O(count). Return false if out of memory. */
int sample_table(Sample *sample, SlotTables *fields, int64_t count);

#endif
