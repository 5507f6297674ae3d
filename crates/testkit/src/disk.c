// Preloaded into a node: delays its disk by the milliseconds in the file $DISK_DELAY_FILE, which
// holds one number for syncs and one for writes. Lowering a number also ends the waits in progress.
// A third number limits the bytes per millisecond: syncs wait until all earlier writes are stored.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { SYNC, WRITE, BANDWIDTH };
enum { STEP_MS = 10 };

static volatile uint32_t *delays;
static _Atomic int64_t busy_until_us;

__attribute__((constructor)) static void map_delays(void) {
    delays = mmap(NULL, 3 * sizeof *delays, PROT_READ, MAP_SHARED, open(getenv("DISK_DELAY_FILE"), O_RDONLY), 0);
    if (delays == MAP_FAILED) abort();
}

static void share_bandwidth(int kind, size_t bytes) {
    struct timespec time;
    uint32_t bytes_per_ms = delays[BANDWIDTH];
    if (!bytes_per_ms || clock_gettime(CLOCK_MONOTONIC, &time)) return;
    int64_t now_us = time.tv_sec * 1000000 + time.tv_nsec / 1000, wait_us = busy_until_us - now_us;
    if (wait_us < 0) busy_until_us = now_us;
    busy_until_us += bytes * 1000 / bytes_per_ms;
    if (kind == SYNC && wait_us > 0) usleep(wait_us);
}

static void delay(int kind, int fd, size_t bytes) {
    struct stat file;
    if (!delays || !(delays[kind] || delays[BANDWIDTH])) return;
    if (fd <= STDERR_FILENO || fstat(fd, &file)) return;
    if (!S_ISREG(file.st_mode) && !S_ISDIR(file.st_mode)) return;
    share_bandwidth(kind, bytes);
    for (uint64_t waited = 0; waited < delays[kind]; waited += STEP_MS) usleep(STEP_MS * 1000);
}

int fsync(int fd) {
    delay(SYNC, fd, 0);
    return syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    delay(SYNC, fd, 0);
    return syscall(SYS_fdatasync, fd);
}

ssize_t write(int fd, const void *bytes, size_t count) {
    delay(WRITE, fd, count);
    return syscall(SYS_write, fd, bytes, count);
}

ssize_t writev(int fd, const struct iovec *parts, int count) {
    size_t bytes = 0;
    for (int i = 0; i < count; i++) bytes += parts[i].iov_len;
    delay(WRITE, fd, bytes);
    return syscall(SYS_writev, fd, parts, count);
}

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t offset) {
    delay(WRITE, fd, count);
    return syscall(SYS_pwrite64, fd, bytes, count, offset);
}
