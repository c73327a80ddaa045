/*
 * A long link for real TCP: a tun device that returns each IPv4 packet after a delay, with its two addresses swapped.
 *
 * Arguments: the device's name, its own address, the far address, and the delay in milliseconds. A socket that listens at the own
 * address is then reachable at the far one, with twice that delay as its round trip. The swap leaves all checksums right.
 *
 * The program answers each line of input with a line, and the device vanishes when the input ends. It needs root.
 */

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum { MTU = 1500, PACKETS_MAX = 32000, SOURCE_AT = 12, DESTINATION_AT = 16, ADDRESS_BYTES = 4 };
/* The relay sleeps this long when it has no work, so that it does not wake for each packet. */
static const struct timespec PAUSE = {0, 200000};

static struct packet {
    int64_t due_ns;
    ssize_t size;
    unsigned char bytes[MTU];
} ring[PACKETS_MAX];

static void require(int holds, const char *action) {
    if (!holds) {
        perror(action);
        exit(1);
    }
}

static int64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000000L + now.tv_nsec;
}

static void set_address(int control, struct ifreq *device, unsigned long which, const char *text) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = inet_addr(text)};
    memcpy(&device->ifr_addr, &address, sizeof address);
    require(ioctl(control, which, device) == 0, "cannot set an address");
}

static int open_device(const char *name, const char *own, const char *far) {
    struct ifreq device = {.ifr_flags = IFF_TUN | IFF_NO_PI};
    snprintf(device.ifr_name, IFNAMSIZ, "%s", name);
    int tun = open("/dev/net/tun", O_RDWR | O_NONBLOCK), control = socket(AF_INET, SOCK_DGRAM, 0);
    require(tun >= 0 && ioctl(tun, TUNSETIFF, &device) == 0, "cannot create the tun device");

    set_address(control, &device, SIOCSIFADDR, own);
    set_address(control, &device, SIOCSIFDSTADDR, far);
    device.ifr_qlen = PACKETS_MAX;
    require(ioctl(control, SIOCSIFTXQLEN, &device) == 0, "cannot set the length of the queue");
    device.ifr_flags = IFF_UP | IFF_POINTOPOINT | IFF_NOARP;
    require(ioctl(control, SIOCSIFFLAGS, &device) == 0, "cannot bring the device up");
    return tun;
}

static void swap_addresses(unsigned char *bytes) {
    unsigned char source[ADDRESS_BYTES];
    memcpy(source, bytes + SOURCE_AT, ADDRESS_BYTES);
    memcpy(bytes + SOURCE_AT, bytes + DESTINATION_AT, ADDRESS_BYTES);
    memcpy(bytes + DESTINATION_AT, source, ADDRESS_BYTES);
}

/* Answers a line of input, or ends the program. */
static void read_input(void) {
    char line[64];
    if (read(STDIN_FILENO, line, sizeof line) <= 0) {
        exit(0);
    }
    puts("up");
    fflush(stdout);
}

int main(int count, char **arguments) {
    require(count == 5, "there must be four arguments");
    int tun = open_device(arguments[1], arguments[2], arguments[3]);
    int64_t delay_ns = atol(arguments[4]) * 1000000;

    for (uint64_t first = 0, end = 0;;) {
        while (end - first < PACKETS_MAX) {
            struct packet *packet = &ring[end % PACKETS_MAX];
            if ((packet->size = read(tun, packet->bytes, MTU)) < 0) {
                break;
            }
            packet->due_ns = now_ns() + delay_ns;
            swap_addresses(packet->bytes);
            end += packet->bytes[0] >> 4 == 4;
        }

        for (int64_t now = now_ns(); first < end && ring[first % PACKETS_MAX].due_ns <= now; first++) {
            struct packet *packet = &ring[first % PACKETS_MAX];
            require(write(tun, packet->bytes, packet->size) == packet->size, "cannot return a packet");
        }

        struct pollfd waits[] = {{STDIN_FILENO, POLLIN, 0}, {tun, POLLIN, 0}};
        int is_idle = first == end;
        if (ppoll(waits, is_idle ? 2 : 1, is_idle ? NULL : &PAUSE, NULL) > 0 && waits[0].revents != 0) {
            read_input();
        }
    }
}
