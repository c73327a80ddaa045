/*
 * A library for LD_PRELOAD that makes the syncs of a broker slower, as those of a cloud volume are.
 *
 * SLOW_SYNC_FILE names a file with two numbers of 64 bits, which the benchmark shares with all brokers: the microseconds to add
 * to each sync, and the count of syncs so far.
 */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

static struct {
    _Atomic uint64_t delay_us, count;
} *shared;
static int (*next_fsync)(int), (*next_fdatasync)(int), (*next_msync)(void *, size_t, int);

__attribute__((constructor)) static void start(void) {
    const char *path = getenv("SLOW_SYNC_FILE");
    int file = path == NULL ? -1 : open(path, O_RDWR);
    shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (shared == MAP_FAILED) {
        perror("cannot map SLOW_SYNC_FILE");
        _exit(1);
    }
    close(file);
    next_fsync = dlsym(RTLD_NEXT, "fsync");
    next_fdatasync = dlsym(RTLD_NEXT, "fdatasync");
    next_msync = dlsym(RTLD_NEXT, "msync");
}

/* Keeps the result and errno of the call. */
static int delayed(int result) {
    int error = errno;
    uint64_t delay_us = shared->delay_us;
    shared->count++;
    if (delay_us > 0) {
        usleep(delay_us);
    }
    errno = error;
    return result;
}

int fsync(int file) {
    return delayed(next_fsync(file));
}

int fdatasync(int file) {
    return delayed(next_fdatasync(file));
}

int msync(void *address, size_t bytes, int flags) {
    return delayed(next_msync(address, bytes, flags));
}
