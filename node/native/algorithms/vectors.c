/* Vector encodings and distances. algorithms/vectors.h documents the public functions. */
#include "algorithms/vectors.h"

#include <math.h>
#include <stdint.h>
#include <string.h>

typedef float floats __attribute__((vector_size(16)));

enum { FLOATS = 4, STEPS = 127 };

/* Return the i-th float of an unaligned array. */
static float load_float(const char *numbers, size_t i) {
    float number;
    memcpy(&number, numbers + i * sizeof number, sizeof number);
    return number;
}

/* Return the dot product of two float vectors. */
static float dot_floats(size_t count, const char *first, const char *second) {
    floats sums = {0}, a, b;
    size_t i = 0;
    for (; i + FLOATS <= count; i += FLOATS) {
        memcpy(&a, first + i * sizeof(float), sizeof a);
        memcpy(&b, second + i * sizeof(float), sizeof b);
        sums += a * b;
    }
    float total = (sums[0] + sums[1]) + (sums[2] + sums[3]);
    for (; i < count; i++) total += load_float(first, i) * load_float(second, i);
    return total;
}

#if defined(__GNUC__) && !defined(__clang__)
__attribute__((optimize("O3"))) /* vectorize, as Clang does by default */
#endif
static int32_t dot_int8(size_t count, const char *first, const char *second) {
    int32_t total = 0;
    for (size_t i = 0; i < count; i++) total += (int16_t)(int8_t)first[i] * (int16_t)(int8_t)second[i];
    return total;
}

/* Return the number of bits in which two binary vectors differ. */
static size_t hamming_distance(size_t count, const char *first, const char *second) {
    size_t found = 0;
    for (size_t i = 0; i < count; i += 64) {
        uint64_t a, b;
        memcpy(&a, first + i / 8, sizeof a);
        memcpy(&b, second + i / 8, sizeof b);
        found += (size_t)__builtin_popcountll(a ^ b);
    }
    return found;
}

float vector_distance(int kind, size_t count, const char *first, const char *second) {
    if (kind == VECTOR_BITS) return (float)hamming_distance(count, first, second) * 2 / (float)count;
    float product;
    if (kind == VECTOR_BYTES) {
        float scale = load_float(first + count, 0) / STEPS * (load_float(second + count, 0) / STEPS);
        product = (float)dot_int8(count, first, second) * scale;
    } else {
        product = dot_floats(count, first, second);
    }
    float distance = 1 - product;
    return distance > 0 ? distance < 2 ? distance : 2 : 0;
}

/* Encode a vector, divided by `length`, as int8 values followed by the float that 127 stands for. */
static void quantize_int8(size_t count, const char *input, float length, char *stored) {
    float range = 0;
    for (size_t i = 0; i < count; i++) {
        float size = fabsf(load_float(input, i) / length);
        if (size > range) range = size;
    }
    float steps = range > 0 ? STEPS / range : 0;
    for (size_t i = 0; i < count; i++) {
        float step = load_float(input, i) / length * steps;
        stored[i] = fabsf(step) < STEPS + 1 ? (char)lroundf(step) : 0; /* NaN becomes 0 */
    }
    memcpy(stored + count, &range, sizeof range);
}

float vector_encode(int kind, size_t count, const char *input, char *stored) {
    float total = 0;
    for (size_t i = 0; i < count; i++) total += load_float(input, i) * load_float(input, i);
    float length = total > 0 ? sqrtf(total) : 1;
    if (kind == VECTOR_BYTES) {
        quantize_int8(count, input, length, stored);
    } else if (kind == VECTOR_BITS) {
        memset(stored, 0, (count + 63) / 64 * 8);
        for (size_t i = 0; i < count; i++) stored[i / 8] |= (char)((load_float(input, i) > 0) << i % 8);
    } else {
        for (size_t i = 0; i < count; i++) {
            float normalized = load_float(input, i) / length;
            memcpy(stored + i * sizeof normalized, &normalized, sizeof normalized);
        }
    }
    return length;
}

void vector_project(size_t rows, size_t count, const char *matrix, const char *input, char *projected) {
    for (size_t row = 0; row < rows; row++) {
        float product = dot_floats(count, matrix + row * count * sizeof(float), input);
        memcpy(projected + row * sizeof product, &product, sizeof product);
    }
}
