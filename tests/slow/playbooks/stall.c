// Preloaded into a node: its workers hang while the first byte of the file $STALL_FILE is not zero.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <unistd.h>

static volatile char *is_stalled;

__attribute__((constructor)) static void map_flag(void) {
    is_stalled = mmap(NULL, 1, PROT_READ, MAP_SHARED, open(getenv("STALL_FILE"), O_RDONLY), 0);
    if (is_stalled == MAP_FAILED) abort();
}

int epoll_wait(int epoll, struct epoll_event *events, int count, int timeout_ms) {
    char name[16];
    while (*is_stalled && !prctl(PR_GET_NAME, name) && !strncmp(name, "worker", 6)) usleep(10000);
    return epoll_pwait(epoll, events, count, timeout_ms, NULL);
}
