/* Vectors as vector sets keep them: node/types/vectors.py says how. */
#ifndef HASHSLOT_VECTORS_H
#define HASHSLOT_VECTORS_H
#include <stddef.h>

enum { VECTOR_FLOATS, VECTOR_BYTES, VECTOR_BITS };

/* From 0 for the same direction to 2 for the opposite one. */
float vector_distance(int kind, size_t count, const char *one, const char *other);

/* Brings `given` to the length 1 and into its form; returns the length that it had. */
float vector_store(int kind, size_t count, const char *given, char *stored);

/* The product of a matrix, row by row, and a vector of `count` numbers. */
void vector_project(size_t rows, size_t count, const char *matrix, const char *given, char *projected);

#endif
