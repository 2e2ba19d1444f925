/* Vector encodings and distances for vector sets. node/types/vector_graph.py defines them. */
#ifndef HASHSLOT_ALGORITHMS_VECTORS_H
#define HASHSLOT_ALGORITHMS_VECTORS_H
#include <stddef.h>

enum { VECTOR_FLOATS, VECTOR_BYTES, VECTOR_BITS };

/* Return the cosine distance of two encoded vectors of `count` dimensions: 0 for the same direction, 2 for the opposite. */
float vector_distance(int kind, size_t count, const char *first, const char *second);

/* Normalize the `count` floats at `input` and encode them as `kind` into `stored`. Return the original length. */
float vector_encode(int kind, size_t count, const char *input, char *stored);

/* Multiply a row-major matrix by a vector of `count` floats. */
void vector_project(size_t rows, size_t count, const char *matrix, const char *input, char *projected);

#endif
