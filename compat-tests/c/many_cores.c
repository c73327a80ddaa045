// Makes a program believe that it may run on 32 cores. The sweep of the benchmark preloads this library into Milena.

#define _GNU_SOURCE
#include <sched.h>

enum { CLAIMED_CORES = 32 };

int sched_getaffinity(pid_t pid, size_t bytes, cpu_set_t *cores) {
    (void)pid;
    CPU_ZERO_S(bytes, cores);
    for (int core = 0; core < CLAIMED_CORES; core++) {
        CPU_SET_S(core, bytes, cores);
    }
    return 0;
}
