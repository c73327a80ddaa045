/*
 * The benchmark's floors: the copies that a broker makes, and nothing else.
 *
 * Arguments: `receive` or `send`, a file, its bytes, and the core of the peer. `receive` copies from a TCP socket to the file,
 * and `send` copies back with sendfile. The peer is a child process. The program prints its CPU seconds, without the peer's.
 */

#define _GNU_SOURCE

#include <fcntl.h>
#include <netinet/in.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sendfile.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

/* About one batch of the workload "produce". */
enum { STEP_BYTES = 1 << 20 };
static char buffer[STEP_BYTES];

static void require(int holds, const char *what) {
    if (!holds) {
        perror(what);
        _exit(1);
    }
}

static double cpu_seconds(void) {
    struct timespec now;
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &now);
    return now.tv_sec + now.tv_nsec / 1e9;
}

/* Returns both ends of a TCP connection on the loopback interface. */
static void connect_pair(int *own, int *peer) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    struct sockaddr *name = (struct sockaddr *)&address;
    socklen_t length = sizeof address;
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    require(!bind(listener, name, length) && !listen(listener, 1) && !getsockname(listener, name, &length), "listen");
    *peer = socket(AF_INET, SOCK_STREAM, 0);
    require(!connect(*peer, name, length) && (*own = accept(listener, NULL, NULL)) >= 0, "connect");
}

static void run_peer(int connection, int writes, long bytes, int core) {
    cpu_set_t cores;
    CPU_ZERO(&cores);
    CPU_SET(core, &cores);
    require(!sched_setaffinity(0, sizeof cores, &cores), "move the peer");

    memset(buffer, 'm', sizeof buffer);
    for (long moved; bytes > 0; bytes -= moved) {
        long step = bytes < STEP_BYTES ? bytes : STEP_BYTES;
        moved = writes ? write(connection, buffer, step) : read(connection, buffer, step);
        require(moved > 0, "copy in the peer");
    }
    _exit(0);
}

int main(int count, char **arguments) {
    require(count == 5, "expected four arguments");
    int receives = !strcmp(arguments[1], "receive"), own, peer, status;
    long bytes = atol(arguments[3]);
    int file = open(arguments[2], receives ? O_WRONLY | O_CREAT | O_TRUNC : O_RDONLY, 0644);
    require(file >= 0, arguments[2]);

    connect_pair(&own, &peer);
    if (fork() == 0) {
        close(own);
        run_peer(peer, receives, bytes, atoi(arguments[4]));
    }
    close(peer);

    double before = cpu_seconds();
    for (long moved; bytes > 0; bytes -= moved) {
        moved = receives ? recv(own, buffer, STEP_BYTES, MSG_WAITALL) : sendfile(own, file, NULL, STEP_BYTES);
        require(moved > 0 && (!receives || write(file, buffer, moved) == moved), "copy");
    }
    double spent = cpu_seconds() - before;

    require(wait(&status) > 0 && status == 0, "wait for the peer");
    printf("%f\n", spent);
    return 0;
}
