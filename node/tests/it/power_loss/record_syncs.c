/* Replaces fsync and fdatasync (LD_PRELOAD) and records what a power loss would preserve.
 *
 * Each sync of a file in $CRETO_SYNC_RECORDING/live appends to $CRETO_SYNC_RECORDING/journal:
 *
 *     file INODE LENGTH PATH     for every file of every store, as it is when the sync begins
 *     sync INODE LENGTH PATH     for the file or directory being synced
 *
 * Every file gets a hard link in $CRETO_SYNC_RECORDING/inodes, which outlives its deletion. The
 * stores only append, so a length identifies the content. Nothing is synced for real. */

#include <glob.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;

static void print(FILE *journal, const char *kind, const struct stat *file, const char *path) {
    fprintf(journal, "%s %llu %lld %s\n", kind, (unsigned long long)file->st_ino,
            (long long)file->st_size, path);
}

static void list_files(FILE *journal, const char *root) {
    char path[PATH_MAX], pending[PATH_MAX];
    glob_t files;
    snprintf(path, sizeof path, "%s/live/*/*/*", root);
    if (glob(path, GLOB_NOSORT, NULL, &files) != 0) return;
    snprintf(path, sizeof path, "%s/live/*/*/segments/*", root);
    glob(path, GLOB_NOSORT | GLOB_APPEND, NULL, &files);
    snprintf(pending, sizeof pending, "%s/inodes/pending", root);
    for (size_t i = 0; i < files.gl_pathc; i++) {
        struct stat file;
        /* Another thread may delete or replace the file at any moment. */
        if (stat(files.gl_pathv[i], &file) != 0 || S_ISDIR(file.st_mode)) continue;
        if (file.st_nlink < 2) {
            if (link(files.gl_pathv[i], pending) != 0) continue;
            if (stat(pending, &file) != 0) abort();
            snprintf(path, sizeof path, "%s/inodes/%llu", root, (unsigned long long)file.st_ino);
            if (rename(pending, path) != 0) abort();
            unlink(pending);
        }
        print(journal, "file", &file, files.gl_pathv[i]);
    }
    globfree(&files);
}

int fsync(int fd) {
    const char *root = getenv("CRETO_SYNC_RECORDING");
    char path[PATH_MAX], target[PATH_MAX] = {0};
    struct stat synced;
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    if (!root || readlink(path, target, sizeof target - 1) < 0 || fstat(fd, &synced) != 0) abort();
    snprintf(path, sizeof path, "%s/live/", root);
    if (strncmp(target, path, strlen(path)) != 0) return 0;

    pthread_mutex_lock(&mutex);
    snprintf(path, sizeof path, "%s/journal", root);
    FILE *journal = fopen(path, "a");
    if (!journal) abort();
    list_files(journal, root);
    print(journal, "sync", &synced, target);
    if (fclose(journal) != 0) abort();
    pthread_mutex_unlock(&mutex);
    return 0;
}

int fdatasync(int fd) { return fsync(fd); }
