/* A crash at a chosen point: loaded before the C library (LD_PRELOAD), it kills the process as soon as that has
 * written a text to a regular file. The tests that use it compile it.
 *
 * LAST_WRITE   the text; without it the process is never killed
 */
#define _GNU_SOURCE
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t write(int fd, const void *bytes, size_t len) {
    ssize_t written = syscall(SYS_write, fd, bytes, len);
    const char *text = getenv("LAST_WRITE");
    struct stat file;
    if (text != NULL && written > 0 && memmem(bytes, (size_t)written, text, strlen(text)) != NULL &&
        fstat(fd, &file) == 0 && S_ISREG(file.st_mode)) {
        kill(getpid(), SIGKILL);
    }
    return written;
}
