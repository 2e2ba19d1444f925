/* Mark for AddressSanitizer which parts of our allocators' memory are in use. In other builds these do nothing. */
#ifndef HASHSLOT_STORE_POISON_H
#define HASHSLOT_STORE_POISON_H

#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/asan_interface.h>
#define IS_SANITIZED 1
#define POISON(ptr, size) __asan_poison_memory_region(ptr, size)
#define UNPOISON(ptr, size) __asan_unpoison_memory_region(ptr, size)
#else
#define IS_SANITIZED 0
#define POISON(ptr, size) ((void)0)
#define UNPOISON(ptr, size) ((void)0)
#endif

#endif
