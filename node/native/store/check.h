/* Checks of the containers' structure. They exist only without NDEBUG: in the sanitizer build. */
#ifndef HASHSLOT_STORE_CHECK_H
#define HASHSLOT_STORE_CHECK_H
#include <assert.h>
#include <stdint.h>

/* Evaluate `check`, which visits about `size` elements: always up to a size of 32, and otherwise in 32 of `size` calls, so
 * that a change takes constant time on average. */
#ifdef NDEBUG
#define CHECK_STRUCTURE(check, size) ((void)0)
#else
#define CHECK_STRUCTURE(check, size)                                                                                        \
    do {                                                                                                                    \
        static uint32_t phase;                                                                                              \
        if ((phase += 0x9e3779b9u) * (uint64_t)(size) >> 32 < 32) check;                                                    \
    } while (0)
#endif

#endif
