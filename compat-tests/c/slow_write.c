/*
 * A library for LD_PRELOAD that adds 300 ms to each write below one directory.
 *
 * SLOW_WRITE_FILE names a file of 4,096 bytes, which the benchmark shares with all brokers. It has the count of delayed writes in
 * 64 bits, and then the directory's path with a final slash and a zero. An empty path delays nothing.
 */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/uio.h>
#include <unistd.h>

enum { DELAY_US = 300000, PATH_BYTES = 4088 };

static struct {
    _Atomic uint64_t count;
    char directory[PATH_BYTES];
} *shared;
static ssize_t (*next_write)(int, const void *, size_t);
static ssize_t (*next_writev)(int, const struct iovec *, int);
static ssize_t (*next_pwrite64)(int, const void *, size_t, off64_t);

__attribute__((constructor)) static void start(void) {
    next_write = dlsym(RTLD_NEXT, "write");
    next_writev = dlsym(RTLD_NEXT, "writev");
    next_pwrite64 = dlsym(RTLD_NEXT, "pwrite64");
    const char *path = getenv("SLOW_WRITE_FILE");
    int file = path == NULL ? -1 : open(path, O_RDWR);
    shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (shared == MAP_FAILED) {
        perror("cannot map SLOW_WRITE_FILE");
        _exit(1);
    }
    close(file);
}

static void delay(int file) {
    size_t length = strnlen(shared->directory, PATH_BYTES);
    if (length == 0) {
        return;
    }
    char link[32], path[PATH_BYTES];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path) >= (ssize_t)length && memcmp(path, shared->directory, length) == 0) {
        shared->count++;
        usleep(DELAY_US);
    }
}

ssize_t write(int file, const void *bytes, size_t count) {
    delay(file);
    return next_write(file, bytes, count);
}

ssize_t writev(int file, const struct iovec *pieces, int count) {
    delay(file);
    return next_writev(file, pieces, count);
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t position) {
    delay(file);
    return next_pwrite64(file, bytes, count, position);
}
