// Makes keva meet a hanging disk. Each fault lasts as long as a file with its name is in the working directory.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#define WORKING_DIRECTORY (-100)
#define PATH_BYTES 4096

static char directory[PATH_BYTES];

__attribute__((constructor)) static void begin(void) {
    if (!getcwd(directory, PATH_BYTES / 2)) abort();
    strcat(directory, "/");
    unsetenv("LD_PRELOAD");
}

static int has_fault(const char *name) {
    char path[PATH_BYTES];
    return access(strcat(strcpy(path, directory), name), F_OK) == 0;
}

// Waits for the end of the fault. Each pause creates the link `hanging`, so no process can hang without it.
static void hang_during(const char *name) {
    char path[PATH_BYTES];
    while (has_fault(name)) {
        symlink(".", strcat(strcpy(path, directory), "hanging"));
        usleep(20000);
    }
}

int execve(const char *path, char *const *words, char *const *variables) {
    hang_during("exec-hangs");
    if (strcmp(words[0], "sh") == 0) hang_during(strcmp(words[1], "-c") == 0 ? "check-hangs" : "command-hangs");
    return syscall(SYS_execve, path, words, variables);
}

// The standard library starts processes with this. The C library hides its exec, so the caller hangs here instead.
int posix_spawnp(int *pid, char *file, void *actions, void *options, char **words, char **variables) {
    __typeof__(posix_spawnp) *next = dlsym(RTLD_NEXT, "posix_spawnp");
    hang_during("exec-hangs");
    return next(pid, file, actions, options, words, variables);
}

ssize_t write(int file, const void *bytes, size_t length) {
    if (file == STDERR_FILENO) hang_during("log-hangs");
    return syscall(SYS_write, file, bytes, length);
}

int open64(const char *path, int flags, int mode) {
    if (strstr(path, "/cmdline") || strcmp(basename(path), "stat") == 0) hang_during("swap-hangs");
    return syscall(SYS_openat, WORKING_DIRECTORY, path, flags, mode);
}

int kill(int pid, int signal) {
    if (signal != SIGKILL || !has_fault("kill-hangs")) return syscall(SYS_kill, pid, signal);
    char refusal[64];
    sprintf(refusal, "kill-is-refused-%d", pid);
    if (!has_fault(refusal)) return 0;
    errno = EPERM;
    return -1;
}
