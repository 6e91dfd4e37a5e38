/* Lets the system calls on one path fail. SQLite and LMDB make theirs in C, where no test in Python
 * can replace them. Load this library with LD_PRELOAD, and call fail_path(). */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static char failing[PATH_MAX];
static int error_number, calls, first_call, last_call, *failures;

/* The calls are numbered from 0. Each failure is counted in *counter. */
void fail_path(const char *path, int error, int first, int last, int *counter) {
    snprintf(failing, sizeof failing, "%s", path);
    error_number = error, first_call = first, last_call = last, failures = counter;
}

static int path_fails(const char *path) {
    if (!failures || strcmp(path, failing)) return 0;
    int call = __atomic_fetch_add(&calls, 1, __ATOMIC_SEQ_CST);
    if (call < first_call || call > last_call) return 0;
    __atomic_fetch_add(failures, 1, __ATOMIC_SEQ_CST);
    errno = error_number;
    return 1;
}

static int descriptor_fails(int descriptor) {
    char link[32], path[PATH_MAX];
    if (!failures) return 0;
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length < 0) return 0;
    path[length] = 0;
    return path_fails(path);
}

#define REPLACE(type, name, fails, failure, arguments, ...)    \
    type name(__VA_ARGS__) {                                   \
        static type (*original)(__VA_ARGS__);                  \
        if (fails) return failure;                             \
        if (!original) original = dlsym(RTLD_NEXT, #name);     \
        return original arguments;                             \
    }
#define OPEN(name) \
    REPLACE(int, name, path_fails(path), -1, (path, flags, mode), const char *path, int flags, int mode)
#define AT_OFFSET(name, buffer_type)                                              \
    REPLACE(ssize_t, name, descriptor_fails(fd), -1, (fd, buffer, size, offset), \
            int fd, buffer_type buffer, size_t size, off_t offset)
#define SYNC(name) REPLACE(int, name, descriptor_fails(fd), -1, (fd), int fd)

OPEN(open)
OPEN(open64)
AT_OFFSET(pread, void *)
AT_OFFSET(pread64, void *)
AT_OFFSET(pwrite, const void *)
AT_OFFSET(pwrite64, const void *)
SYNC(fsync)
SYNC(fdatasync)
REPLACE(ssize_t, read, descriptor_fails(fd), -1, (fd, buffer, size), int fd, void *buffer, size_t size)
REPLACE(DIR *, opendir, path_fails(path), NULL, (path), const char *path)
