// A library to preload, under which a process behaves as if transparent huge pages were `always`.
#define _GNU_SOURCE
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

void *mmap(void *address, size_t bytes, int protection, int flags, int file, off_t offset) {
    void *start = (void *)syscall(SYS_mmap, address, bytes, protection, flags, file, offset);
    if (start != MAP_FAILED && flags & MAP_ANONYMOUS) {
        madvise(start, bytes, MADV_HUGEPAGE);
    }
    return start;
}
