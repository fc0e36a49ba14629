/*
 * tail.cpp: queen tail, which follows a queue without consuming it.
 */
#include <algorithm>
#include <utility>

#include "base/signals.h"
#include "looking/follow.h"
#include "looking/listing.h"
#include "output/terminal.h"

namespace queen::cli
{

namespace
{

using namespace std::chrono_literals;
using std::chrono::steady_clock;

/* A look that takes long is followed by a pause this many times as long, so that watching costs the server little. */
constexpr int rest_factor = 4;

/* While the server is down, a pooler answers with class 08 or 57P. A standby raises 40001 on a recovery conflict. */
bool
is_outage(const Error &error)
{
	return error.status == ExitStatus::no_connection || error.sqlstate.starts_with("08") ||
		   error.sqlstate.starts_with("57P") || error.sqlstate == "40001";
}

/* After a failover, or behind a load balancer, the next connection may lead to a standby that has yet to catch up. */
bool
is_lag(const Error &error)
{
	return error.sqlstate == "55000" && std::string_view(error.what()).ends_with("is ahead of this server");
}

[[noreturn]] void
keep_following(const Arguments &arguments, std::unique_ptr<Connection> db, const Follower &follower,
			   std::chrono::milliseconds interval)
{
	for (bool is_away = false, lags = false;;)
	{
		std::chrono::milliseconds pause = 1s;

		try
		{
			if (!db)
				db = std::make_unique<Connection>(arguments.connection_options());

			const steady_clock::time_point start = steady_clock::now();
			const bool has_more = follower(*db);
			const auto took = std::chrono::ceil<std::chrono::milliseconds>(steady_clock::now() - start);

			pause = has_more ? 0ms : std::max(interval, std::min<std::chrono::milliseconds>(rest_factor * took, 5s));
			if (std::exchange(is_away, false))
				note("queen: connected again");
		}
		catch (const Error &error)
		{
			if (!is_outage(error) && !is_lag(error))
				throw;
			if (!is_away || lags != is_lag(error))
			{
				const std::string message = error.what();

				note("queen: " + message.substr(0, message.find('\n')) + "; trying again");
			}
			is_away = true;
			lags = is_lag(error);
			db.reset();
		}
		sleep_unless_stopped(pause);
		check_for_stop();
		check_output();
	}
}

ExitStatus
tail(const Arguments &arguments)
{
	Following following = {
		arguments.operands[0], {}, row_format(arguments), static_cast<int>(arguments.integer("last", 10, 0, 100'000))};
	const std::chrono::milliseconds interval = arguments.duration("interval", 500ms);
	std::unique_ptr<Connection> db = arguments.connect();
	const queries::QueueName queue = queries::queue_names(*db, following.queue)[0];

	following.selection = selection_of(*db, arguments, false);
	if (const OptionalText text = search_text(arguments, arguments.text("search")))
		following.selection.add_search(*db, *text);
	if (queue.is_log && (arguments.has("state") || arguments.has("error") || following.selection.cause))
		throw UsageError("options --state, --error, --cause and --failed are for following a work queue",
						 "\"queen dead\" shows what has failed in a log queue.");
	check_selection(queue, following.selection);
	if (following.format == RowFormat::table)
		note("Following " + queue.name + "; Ctrl-C stops.");
	try
	{
		keep_following(arguments, std::move(db), (queue.is_log ? follow_log : follow_jobs)(following), interval);
	}
	catch (const Interrupted &)
	{
		return ExitStatus::interrupted;
	}
}

const CommandEntry tail_entry({
	"tail",
	Section::look,
	"QUEUE",
	1,
	1,
	"follow a queue without consuming it",
	"Prints the last messages, and then new ones until it is interrupted. It takes nothing and needs no consumer group. "
	"If the server goes away, it connects again and goes on where it was.\n"
	"Of a log queue it prints every message once, and those of a partition in their order. If retention or a purge "
	"deletes some before they were read, or a failover loses commits, it warns.\n"
	"Of a work queue it prints a job whenever it finds it in a new state. It misses states that last less than the "
	"interval, and sees that a job was completed only if the queue has the option keep_finished.",
	with_selection_options({{"last", 'n', "N", "begin with the last N (default 10)"},
							{"interval", 0, "DURATION", "how often to look (default 500ms)"},
							search_option},
						   false),
	{{"Follow a log", "queen tail orders"},
	 {"Only what is new for one customer, for jq", "queen tail orders -n 0 --partition customer-7 | jq .message"},
	 {"Watch jobs fail", "queen tail mail --state retrying,dead"}},
	tail,
});

} // namespace

} // namespace queen::cli
