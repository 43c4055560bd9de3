/* A slow or hung disk for the hosts of the lab. Loaded before the C library (LD_PRELOAD), it delays each sync of a file
 * below $HOME, unnamed and deleted ones too, by the milliseconds in the file $HOME/sync-delay. That file is read again
 * while a sync waits, so removing it frees them all. $HOME/write-delay does the same for writes.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { STEP_MS = 50 };

static int is_below(const char *folder, int fd) {
    char link[64], path[PATH_MAX] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && strncmp(path, folder, strlen(folder)) == 0;
}

static long delay_ms(const char *home, const char *name) {
    char path[PATH_MAX];
    long delay = 0;
    snprintf(path, sizeof path, "%s/%s", home, name);
    FILE *order = fopen(path, "re");
    if (order != NULL) {
        delay = fscanf(order, "%ld", &delay) == 1 ? delay : 0;
        fclose(order);
    }
    return delay;
}

static void delay(int fd, const char *name) {
    const int error = errno;
    const char *home = getenv("HOME");
    if (home != NULL && is_below(home, fd)) {
        for (long waited = 0, left; (left = delay_ms(home, name) - waited) > 0; waited += STEP_MS) {
            usleep((left < STEP_MS ? left : STEP_MS) * 1000);
        }
    }
    errno = error;
}

int fsync(int fd) {
    delay(fd, "sync-delay");
    return (int)syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    delay(fd, "sync-delay");
    return (int)syscall(SYS_fdatasync, fd);
}

ssize_t write(int fd, const void *bytes, size_t len) {
    delay(fd, "write-delay");
    return syscall(SYS_write, fd, bytes, len);
}

ssize_t pwrite64(int fd, const void *bytes, size_t len, off64_t offset) {
    delay(fd, "write-delay");
    return syscall(SYS_pwrite64, fd, bytes, len, offset);
}

ssize_t pwrite(int fd, const void *bytes, size_t len, off_t offset) { return pwrite64(fd, bytes, len, offset); }
