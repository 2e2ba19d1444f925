/* A library for LD_PRELOAD that makes a local disk as slow to sync as a network disk.
 *
 * The file that FSYNC_DELAY_FILE names holds the delay in milliseconds. It is read for each call, so it may change at any time.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

static long read_delay_ms(void) {
    const char *path = getenv("FSYNC_DELAY_FILE");
    FILE *file = path ? fopen(path, "re") : NULL;
    if (!file) return 0;
    long delay_ms;
    if (fscanf(file, "%ld", &delay_ms) != 1) delay_ms = 0;
    fclose(file);
    return delay_ms;
}

static int call_after_delay(const char *name, int descriptor) {
    long delay_ms = read_delay_ms();
    struct timespec left = {.tv_sec = delay_ms / 1000, .tv_nsec = delay_ms % 1000 * 1000000};
    while (nanosleep(&left, &left) != 0) continue; /* A signal has interrupted it. */
    int (*original)(int) = (int (*)(int))dlsym(RTLD_NEXT, name);
    return original(descriptor);
}

int fsync(int descriptor) { return call_after_delay("fsync", descriptor); }

int fdatasync(int descriptor) { return call_after_delay("fdatasync", descriptor); }
