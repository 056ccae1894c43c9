// A preloaded library that makes the disk of a server slow, or lets it hang. The log, on standard output, is not affected.
// If $DISK_SYNCED names a folder, each fsync copies its file there, named by inode. A power failure restores these copies.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

// The file $DISK_DELAYS, which disk.py changes. Each change also applies to the calls that wait.
static const volatile struct {
    uint32_t write_ms;
    uint32_t sync_ms;
} *delays;

static const char *synced_folder;

enum { STEP_MS = 20 };

__attribute__((constructor)) static void set_up(void) {
    // Stock servers overwrite their environment with their title.
    if (getenv("DISK_SYNCED")) synced_folder = strdup(getenv("DISK_SYNCED"));
    int fd = open(getenv("DISK_DELAYS"), O_RDONLY);
    delays = mmap(NULL, sizeof *delays, PROT_READ, MAP_SHARED, fd, 0);
    if (delays == MAP_FAILED) abort();
    close(fd);
}

static int is_on_disk(int fd) {
    struct stat status;
    return fd > STDERR_FILENO && fstat(fd, &status) == 0 && (S_ISREG(status.st_mode) || S_ISDIR(status.st_mode));
}

static void wait_for(const volatile uint32_t *delay_ms) {
    for (uint32_t waited_ms = 0; waited_ms < *delay_ms; waited_ms += STEP_MS) usleep(1000 * STEP_MS);
}

// Aborts after an error, because a missing copy would look like data loss.
static long checked(long result) {
    if (result < 0) {
        perror("disk.c cannot copy a synced file");
        abort();
    }
    return result;
}

// Extends the copy of a file that is open for appending, and replaces any other copy atomically.
static void copy_synced(int fd) {
    struct stat status;
    if (!synced_folder || fd <= STDERR_FILENO || fstat(fd, &status) != 0 || !S_ISREG(status.st_mode)) return;
    int folder = checked(open(synced_folder, O_RDONLY | O_CLOEXEC));
    // Unlike a mutex, this lock also works across a fork.
    while (flock(folder, LOCK_EX) != 0) continue;
    char path[32], name[32];
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    snprintf(name, sizeof name, "%ju", (uintmax_t)status.st_ino);
    int appends = checked(fcntl(fd, F_GETFL)) & O_APPEND;
    int source = checked(open(path, O_RDONLY | O_CLOEXEC));
    int copy = checked(openat(folder, appends ? name : "new", O_WRONLY | O_CREAT | O_CLOEXEC | (appends ? 0 : O_TRUNC), 0600));
    checked(fstat(source, &status));
    off_t offset = checked(lseek(copy, 0, SEEK_END));
    if (offset > status.st_size) checked(ftruncate(copy, status.st_size));
    while (offset < status.st_size && checked(sendfile(copy, source, &offset, status.st_size - offset)) > 0) continue;
    checked(futimens(copy, (struct timespec[]){status.st_atim, status.st_mtim}));
    if (!appends) checked(renameat(folder, "new", folder, name));
    close(copy);
    close(source);
    flock(folder, LOCK_UN);
    close(folder);
}

#define DELAYED(delay, applies, then, type, name, parameters, arguments)  \
    type name parameters {                                                \
        static type(*real) parameters;                                    \
        if (!real) real = dlsym(RTLD_NEXT, #name);                        \
        if (delays && delays->delay && applies) wait_for(&delays->delay); \
        then;                                                             \
        return real arguments;                                            \
    }

DELAYED(sync_ms, is_on_disk(fd), copy_synced(fd), int, fsync, (int fd), (fd))
DELAYED(sync_ms, is_on_disk(fd), copy_synced(fd), int, fdatasync, (int fd), (fd))
DELAYED(write_ms, is_on_disk(fd), , ssize_t, write, (int fd, const void *data, size_t size), (fd, data, size))
DELAYED(write_ms, is_on_disk(fd), , ssize_t, writev, (int fd, const struct iovec *parts, int count), (fd, parts, count))
DELAYED(write_ms, is_on_disk(fd), , ssize_t, pwrite64, (int fd, const void *data, size_t size, off64_t offset),
        (fd, data, size, offset))
DELAYED(write_ms, 1, , int, rename, (const char *from, const char *to), (from, to))
