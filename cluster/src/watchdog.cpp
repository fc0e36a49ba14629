/*
 * watchdog.cpp: see watchdog.h.
 *
 * watchdog_start raises. No locks. Runs in backends and workers, partly in the handler of SIGALRM.
 */
#include "watchdog.h"

#include "node_list.h"
#include "server/clock.h"
#include "shared_news.h"

namespace queen::cluster
{

namespace
{

constexpr int tick_ms = 100;
constexpr int max_ignored_ticks = 5;
constexpr int errcode_disguised_cancel = MAKE_SQLSTATE('5', '7', 'Q', '1', '4');

struct Watch
{
	int node;
	uint32 connection;
	int64 deadline;
	int ignored_ticks; /* since an interrupt has been pending */
	bool is_expired;
};

constinit volatile Watch watch = {};
constinit TimeoutId timer = MAX_TIMEOUTS;

bool
is_full_socket(int file)
{
	pollfd room = {file, POLLOUT, 0};
	struct stat status;

	return fstat(file, &status) == 0 && S_ISSOCK(status.st_mode) && poll(&room, 1, 0) == 0;
}

/*
 * PL/Proxy sends in libpq's blocking mode, where no interrupt is served, and it does not reveal its socket. But that is
 * the one whose buffer is full. Another one would be cut too, if its peer has stopped reading at the same time.
 */
void
cut_full_sockets()
{
	if (*my_wait_event_info == WAIT_EVENT_CLIENT_WRITE)
		return;
	for (int file = STDERR_FILENO + 1; file < descriptor_limit(); file++)
		if (is_full_socket(file))
			(void) shutdown(file, SHUT_RDWR);
}

} // namespace

extern "C"
{
static void
queen_cluster_watchdog_tick()
{
	if (QueryCancelPending || ProcDiePending)
	{
		watch.ignored_ticks = watch.ignored_ticks + 1;
		if (watch.ignored_ticks % max_ignored_ticks == 0)
			cut_full_sockets();
	}
	else if (!watch.is_expired && (news_is_silent(watch.node, watch.connection) || monotonic_now() >= watch.deadline))
	{
		watch.is_expired = true;
		QueryCancelPending = true;
		InterruptPending = true;
	}
}

void
queen_cluster_disguise_cancel(void *arg)
{
	if (geterrcode() == ERRCODE_QUERY_CANCELED)
		(void) errcode(errcode_disguised_cancel);
}
}

void
watchdog_start(int node, int64 limit_ms)
{
	if (timer == MAX_TIMEOUTS)
		timer = RegisterTimeout(USER_TIMEOUT, queen_cluster_watchdog_tick);
	Assert(!get_timeout_active(timer));
	watch.node = node;
	watch.connection = node_list()->connections[node];
	watch.deadline = limit_ms > 0 ? monotonic_now() + limit_ms * 1000 : PG_INT64_MAX;
	watch.ignored_ticks = 0;
	enable_timeout_every(timer, TimestampTzPlusMilliseconds(GetCurrentTimestamp(), tick_ms), tick_ms);
}

Watched
watchdog_stop(ErrorData *error)
{
	if (timer != MAX_TIMEOUTS && get_timeout_active(timer))
		disable_timeout(timer, false);

	const bool is_expired = watch.is_expired;

	watch.is_expired = false;
	/* the call may have ended before it noticed the watchdog's cancel */
	if (is_expired && !get_timeout_indicator(STATEMENT_TIMEOUT, false))
		QueryCancelPending = false;
	if (error != nullptr && error->sqlerrcode == errcode_disguised_cancel)
		error->sqlerrcode = ERRCODE_QUERY_CANCELED;
	return {error, error != nullptr && is_expired};
}

} // namespace queen::cluster
