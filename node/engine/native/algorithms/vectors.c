#include "algorithms/vectors.h"

#include <math.h>
#include <stdint.h>
#include <string.h>

typedef float floats __attribute__((vector_size(16)));

enum { FLOATS = 4, STEPS = 127 };

static float number_at(const char *numbers, size_t at)
{
    float number;
    memcpy(&number, numbers + at * sizeof number, sizeof number);
    return number;
}

static float product_of_floats(size_t count, const char *one, const char *other)
{
    floats sums = {0}, mine, theirs;
    size_t at = 0;
    for (; at + FLOATS <= count; at += FLOATS) {
        memcpy(&mine, one + at * sizeof(float), sizeof mine);
        memcpy(&theirs, other + at * sizeof(float), sizeof theirs);
        sums += mine * theirs;
    }
    float total = (sums[0] + sums[1]) + (sums[2] + sums[3]);
    for (; at < count; at++)
        total += number_at(one, at) * number_at(other, at);
    return total;
}

#if defined(__GNUC__) && !defined(__clang__)
__attribute__((optimize("O3"))) /* Several at a time, which Clang does anyway. */
#endif
static int32_t product_of_bytes(size_t count, const char *one, const char *other)
{
    int32_t total = 0;
    for (size_t at = 0; at < count; at++)
        total += (int16_t)(int8_t)one[at] * (int16_t)(int8_t)other[at];
    return total;
}

static size_t differing_bits(size_t count, const char *one, const char *other)
{
    size_t found = 0;
    for (size_t at = 0; at < count; at += 64) {
        uint64_t mine, theirs;
        memcpy(&mine, one + at / 8, sizeof mine);
        memcpy(&theirs, other + at / 8, sizeof theirs);
        found += (size_t)__builtin_popcountll(mine ^ theirs);
    }
    return found;
}

float vector_distance(int kind, size_t count, const char *one, const char *other)
{
    if (kind == VECTOR_BITS)
        return (float)differing_bits(count, one, other) * 2 / (float)count;
    float product;
    if (kind == VECTOR_BYTES) {
        float scale = number_at(one + count, 0) / STEPS * (number_at(other + count, 0) / STEPS);
        product = (float)product_of_bytes(count, one, other) * scale;
    } else {
        product = product_of_floats(count, one, other);
    }
    float distance = 1 - product;
    return distance > 0 ? distance < 2 ? distance : 2 : 0;
}

static void store_bytes(size_t count, const char *given, float length, char *stored)
{
    float range = 0;
    for (size_t at = 0; at < count; at++) {
        float size = fabsf(number_at(given, at) / length);
        if (size > range)
            range = size;
    }
    float steps = range > 0 ? STEPS / range : 0;
    for (size_t at = 0; at < count; at++) {
        float step = number_at(given, at) / length * steps;
        stored[at] = fabsf(step) < STEPS + 1 ? (char)lroundf(step) : 0; /* What is no number counts as 0. */
    }
    memcpy(stored + count, &range, sizeof range);
}

float vector_store(int kind, size_t count, const char *given, char *stored)
{
    float total = 0;
    for (size_t at = 0; at < count; at++)
        total += number_at(given, at) * number_at(given, at);
    float length = total > 0 ? sqrtf(total) : 1;
    if (kind == VECTOR_BYTES) {
        store_bytes(count, given, length, stored);
    } else if (kind == VECTOR_BITS) {
        memset(stored, 0, (count + 63) / 64 * 8);
        for (size_t at = 0; at < count; at++)
            stored[at / 8] |= (char)((number_at(given, at) > 0) << at % 8);
    } else {
        for (size_t at = 0; at < count; at++) {
            float share = number_at(given, at) / length;
            memcpy(stored + at * sizeof share, &share, sizeof share);
        }
    }
    return length;
}

void vector_project(size_t rows, size_t count, const char *matrix, const char *given, char *projected)
{
    for (size_t row = 0; row < rows; row++) {
        float product = product_of_floats(count, matrix + row * count * sizeof(float), given);
        memcpy(projected + row * sizeof product, &product, sizeof product);
    }
}
