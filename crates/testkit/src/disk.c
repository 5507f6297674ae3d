// Preloaded into a node: delays its disk by the milliseconds in the file $DISK_DELAY_FILE, which
// holds one number for syncs and one for writes. Lowering a number also ends the waits in progress.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

enum { SYNC, WRITE };
enum { STEP_MS = 10 };

static volatile uint32_t *delays;

__attribute__((constructor)) static void map_delays(void) {
    delays = mmap(NULL, 2 * sizeof *delays, PROT_READ, MAP_SHARED, open(getenv("DISK_DELAY_FILE"), O_RDONLY), 0);
    if (delays == MAP_FAILED) abort();
}

static void delay(int kind, int fd) {
    struct stat file;
    if (!delays || !delays[kind] || fd <= STDERR_FILENO || fstat(fd, &file)) return;
    if (!S_ISREG(file.st_mode) && !S_ISDIR(file.st_mode)) return;
    for (uint64_t waited = 0; waited < delays[kind]; waited += STEP_MS) usleep(STEP_MS * 1000);
}

int fsync(int fd) {
    delay(SYNC, fd);
    return syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    delay(SYNC, fd);
    return syscall(SYS_fdatasync, fd);
}

ssize_t write(int fd, const void *bytes, size_t count) {
    delay(WRITE, fd);
    return syscall(SYS_write, fd, bytes, count);
}

ssize_t writev(int fd, const struct iovec *parts, int count) {
    delay(WRITE, fd);
    return syscall(SYS_writev, fd, parts, count);
}

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t offset) {
    delay(WRITE, fd);
    return syscall(SYS_pwrite64, fd, bytes, count, offset);
}
