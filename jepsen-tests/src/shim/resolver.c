/* A resolver for the names of a run: loaded before the C library (LD_PRELOAD), it answers for the names that end
 * in ".test" without a network, and passes all others on. The tests that use it compile it.
 *
 * RESOLVER_FOLDER   a directory with one file per name, which holds its address, and the file "delay" with the
 *                   milliseconds that each answer takes; both are read for each call
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

/* Returns 1 and the first word of a file of the directory, if it has one. */
static int read_word(const char *folder, const char *name, char word[64]) {
    char path[4200];
    snprintf(path, sizeof path, "%s/%s", folder, name);
    FILE *file = fopen(path, "re");
    if (file == NULL) {
        return 0;
    }
    int count = fscanf(file, "%63s", word);
    fclose(file);
    return count == 1;
}

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    const char *folder = getenv("RESOLVER_FOLDER");
    const char *domain = name == NULL ? NULL : strrchr(name, '.');
    int is_numeric = hints != NULL && (hints->ai_flags & AI_NUMERICHOST);
    if (folder == NULL || domain == NULL || strcmp(domain, ".test") != 0 || is_numeric) {
        return real(name, service, hints, found);
    }
    char word[64];
    if (read_word(folder, "delay", word)) {
        long millis = atol(word);
        struct timespec left = {millis / 1000, millis % 1000 * 1000000};
        while (nanosleep(&left, &left) != 0) {
        }
    }
    return read_word(folder, name, word) ? real(word, service, hints, found) : EAI_NONAME;
}
