/* Imitates a machine with CORE_COUNT cores. Loaded before the C library (LD_PRELOAD), it answers the calls with which
 * Rust, jemalloc and RocksDB count the cores. The threads of the program still share the real cores.
 *
 * Compile it with -DCORE_COUNT=N.
 */
#define _GNU_SOURCE
/* The fortified headers have their own definition of open64. */
#undef _FORTIFY_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <stdarg.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/sysinfo.h>
#include <unistd.h>

int sched_getaffinity(pid_t process, size_t len, cpu_set_t *cores) {
    (void)process;
    CPU_ZERO_S(len, cores);
    for (int core = 0; core < CORE_COUNT; core++) {
        CPU_SET_S(core, len, cores);
    }
    return 0;
}

int get_nprocs(void) {
    return CORE_COUNT;
}

/* Hides the CPU quota of a container, because Rust counts no more cores than the quota allows. */
int open64(const char *path, int flags, ...) {
    if (strstr(path, "/cpu.max") != NULL || strstr(path, "/cpu.cfs_quota_us") != NULL) {
        errno = ENOENT;
        return -1;
    }
    mode_t mode = 0;
    if ((flags & O_CREAT) != 0 || (flags & O_TMPFILE) == O_TMPFILE) {
        va_list arguments;
        va_start(arguments, flags);
        mode = va_arg(arguments, mode_t);
        va_end(arguments);
    }
    return syscall(SYS_openat, AT_FDCWD, path, flags | O_LARGEFILE, mode);
}
