// Corrects `mincore` for a program that qemu runs with pages of more than 4 KiB.
//
// qemu passes the call to the machine's kernel, which writes one byte for each of its own pages. That is more than the
// program has room for. `cargo xtask arm64` preloads this library into the emulated programs.

#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { REAL_PAGE_BYTES = 4096 };

// An emulated page is in memory if all its real pages are.
int mincore(void *address, size_t length, unsigned char *states) {
    size_t real_pages = (length + REAL_PAGE_BYTES - 1) / REAL_PAGE_BYTES;
    size_t per_page = (size_t)sysconf(_SC_PAGESIZE) / REAL_PAGE_BYTES;
    unsigned char *real_states = calloc(real_pages + 1, 1);
    if (real_states == NULL) {
        return -1;
    }

    long answer = syscall(SYS_mincore, address, length, real_states);
    for (size_t real = 0; answer == 0 && real < real_pages; real++) {
        unsigned char so_far = real % per_page == 0 ? 1 : states[real / per_page];
        states[real / per_page] = so_far & real_states[real];
    }
    free(real_states);
    return (int)answer;
}
