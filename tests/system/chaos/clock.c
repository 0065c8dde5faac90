/* Gives a process a time of day of its own: ours and as many seconds more as the file $TEST_CLOCK says, 8 bytes long.

   Loaded by LD_PRELOAD. Debian 12's libfaketime does that, too, but breaks the sleep of Python 3.11. Only the time of day
   is put off, as an administrator or NTP does: the monotonic clock runs on. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static volatile int64_t *seconds_off;

static void __attribute__((constructor)) begin(void) {
  const char *path = getenv("TEST_CLOCK");
  int file = path ? open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600) : -1;
  if (file < 0)
    return;
  if (ftruncate(file, sizeof *seconds_off) == 0) {
    void *found = mmap(NULL, sizeof *seconds_off, PROT_READ, MAP_SHARED, file, 0);
    if (found != MAP_FAILED)
      seconds_off = found;
  }
  close(file);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
  static int (*of_libc)(clockid_t, struct timespec *);
  if (!of_libc)
    of_libc = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
  int result = of_libc(clock, now);
  if (result == 0 && seconds_off && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE))
    now->tv_sec += *seconds_off;
  return result;
}

int gettimeofday(struct timeval *now, void *zone) {
  struct timespec found;
  (void)zone;
  if (clock_gettime(CLOCK_REALTIME, &found) != 0)
    return -1;
  now->tv_sec = found.tv_sec;
  now->tv_usec = found.tv_nsec / 1000;
  return 0;
}

time_t time(time_t *now) {
  struct timespec found;
  if (clock_gettime(CLOCK_REALTIME, &found) != 0)
    return -1;
  if (now)
    *now = found.tv_sec;
  return found.tv_sec;
}
