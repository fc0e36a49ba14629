/* clock.c: a library for LD_PRELOAD that lets a test move a server's clocks. See t/Clock.pm. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>

/* In a file that the test and all processes of the server share. Times are in microseconds. */
static struct clock
{
	atomic_llong offset;
	atomic_llong tick; /* if stopped, what each reading adds; else 0 */
	atomic_llong last; /* the latest reading, without the offset */
} *clocks;
static int (*real_gettime)(clockid_t, struct timespec *);

__attribute__((constructor)) static void attach(void)
{
	if (clocks != NULL)
		return;
	real_gettime = dlsym(RTLD_NEXT, "clock_gettime");
	clocks = mmap(NULL, 2 * sizeof(*clocks), PROT_READ | PROT_WRITE, MAP_SHARED, open(getenv("CLOCK_FILE"), O_RDWR | O_CLOEXEC), 0);
	if (clocks == MAP_FAILED)
		abort();
}

static long long read_clock(clockid_t id)
{
	struct clock *clock;
	struct timespec real;
	long long tick, last, now;

	attach();
	clock = &clocks[id == CLOCK_MONOTONIC];
	tick = clock->tick;
	if (tick != 0)
		return (clock->last += tick) + clock->offset;
	real_gettime(id, &real);
	now = real.tv_sec * 1000000LL + real.tv_nsec / 1000;
	last = clock->last;
	while (last < now && !atomic_compare_exchange_weak(&clock->last, &last, now))
		;
	return (last < now ? now : last) + clock->offset;
}

int gettimeofday(struct timeval *restrict tv, void *restrict tz)
{
	const long long now = read_clock(CLOCK_REALTIME);

	(void) tz;
	*tv = (struct timeval) {now / 1000000, now % 1000000};
	return 0;
}

/*
 * pg_ctl compares this with the time at which the server says it has started. It never goes back within a process, because
 * the timeout of PostgreSQL's checkpointer overflows after a step of 25 days. queen does not call it.
 */
time_t time(time_t *result)
{
	static time_t latest;
	const time_t now = read_clock(CLOCK_REALTIME) / 1000000;

	if (now > latest)
		latest = now;
	return result == NULL ? latest : (*result = latest);
}

int clock_gettime(clockid_t id, struct timespec *ts)
{
	long long now;

	attach();
	if (id != CLOCK_MONOTONIC)
		return real_gettime(id, ts);
	now = read_clock(id);
	*ts = (struct timespec) {now / 1000000, now % 1000000 * 1000};
	return 0;
}
