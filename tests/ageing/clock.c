/* Preloaded to move the wall clock of running processes forward. libfaketime 0.9.10 breaks Python 3.11's sleeps.
 *
 * The file JUMPS holds pairs of 64-bit integers, ended by zeros: the real time of a jump, and the total offset from then
 * on. Files report the moved time at which they were written. Monotonic clocks do not move.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *jumps;

__attribute__((constructor)) static void load(void) {
    int file = open(JUMPS, O_RDONLY | O_CLOEXEC);
    if (file < 0) _exit(111);
    jumps = mmap(0, 4096, PROT_READ, MAP_SHARED, file, 0);
    close(file);
}

static time_t moved(time_t real) {
    int64_t offset = 0;
    for (int at = 0; jumps && jumps[at] && jumps[at] <= real; at += 2) offset = jumps[at + 1];
    return real + offset;
}

/* MinIO is a static program that keeps the real time, and it refuses signatures from another day. */
static int signs_s3_requests(void *caller) {
    Dl_info found;
    return dladdr(caller, &found) && strstr(found.dli_fname, "obstore");
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int failed = syscall(SYS_clock_gettime, clock, now);
    if (!failed && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) && !signs_s3_requests(__builtin_return_address(0)))
        now->tv_sec = moved(now->tv_sec);
    return failed;
}

int gettimeofday(struct timeval *now, void *zone) {
    int failed = syscall(SYS_gettimeofday, now, zone);
    now->tv_sec = moved(now->tv_sec);
    return failed;
}

time_t time(time_t *result) {
    struct timeval now;
    gettimeofday(&now, 0);
    return result ? *result = now.tv_sec : now.tv_sec;
}

int fstatat64(int folder, const char *path, struct stat64 *info, int flags) {
    int failed = syscall(SYS_newfstatat, folder, path, info, flags);
    struct timespec real;
    syscall(SYS_clock_gettime, CLOCK_REALTIME, &real);
    /* A later time was set explicitly, from the moved clock. */
    if (!failed && info->st_mtime <= real.tv_sec) info->st_mtime = moved(info->st_mtime);
    return failed;
}

int stat64(const char *path, struct stat64 *info) { return fstatat64(AT_FDCWD, path, info, 0); }
int lstat64(const char *path, struct stat64 *info) { return fstatat64(AT_FDCWD, path, info, AT_SYMLINK_NOFOLLOW); }
int fstat64(int file, struct stat64 *info) { return fstatat64(file, "", info, AT_EMPTY_PATH); }

/* What programs built against a glibc before 2.33 call. */
int __fxstatat64(int _, int folder, const char *path, struct stat64 *info, int flags) { return fstatat64(folder, path, info, flags); }
int __xstat64(int _, const char *path, struct stat64 *info) { return stat64(path, info); }
int __lxstat64(int _, const char *path, struct stat64 *info) { return lstat64(path, info); }
int __fxstat64(int _, int file, struct stat64 *info) { return fstat64(file, info); }
