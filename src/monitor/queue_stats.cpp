/*
 * queue_stats.cpp: queen.list_queue_stats and queen.sum_queue_stats, a page of a tenant's queues and their totals.
 *
 * A ranking or a sum is one pass over the published rows, where they lie. Only the queues of the page are read from
 * their table, which knows whether they still exist and are paused.
 *
 * Raises. Locks: AccessShareLock on queen.queues; those of published.cpp. Runs in backends, also on a standby.
 */

#include "message/paging.h"
#include "monitor/attendance.h"
#include "server/calls/result_rows.h"
#include "server/memory/row_context.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/tables/rewrites.h"
#include "server/calls/clipping.h"

namespace queen
{

namespace
{

enum QueueStatsArgument : int
{
	arg_queue,
	arg_search,
	arg_order_by,
	arg_unattended,
	arg_after,
	arg_max_rows,
};

/* The first letters mark the values of resume_after. */
constexpr const char *orders[] = {"name", "backlog", "age", "rate", "dead"};

struct QueueListing
{
	FunctionCallInfo fcinfo;
	const pg_uuid_t *tenant;
	bool sees_all_queues;
	Attendance attendance;
	const char *search; /* null: all */
	char order;
	bool only_unattended;
	int64 rows_left;
};

/* A queue's place in an order other than by name. The greatest comes first. */
struct Rank
{
	int64 value;
	int64 negated_id;

	bool
	operator<(const Rank &other) const
	{
		return value != other.value ? value < other.value : negated_id < other.negated_id;
	}
};

/* The columns that both functions have, of one queue or of many. */
struct Figures
{
	QueueGauges gauges;
	int64 running;
	int64 partitions;
	int64 groups;
	double rates[trend_rates];
	bool has_rates;

	void
	add(const QueueState &queue)
	{
		const QueueGauges &more = queue.total;

		gauges.ready += more.ready;
		gauges.blocked += more.blocked;
		gauges.in_flight += more.in_flight;
		gauges.timers += more.timers;
		gauges.postponed += more.postponed;
		gauges.retrying += more.retrying;
		gauges.dead += more.dead;
		gauges.messages += more.messages;
		gauges.oldest_ready = Min(gauges.oldest_ready, more.oldest_waiting());
		running += queue.kind == QueueKind::work ? more.running() : 0;
		partitions += queue.partitions;
		groups += queue.group_count;
		for (int i = 0; i < trend_rates; i++)
			rates[i] += queue.trend.rates[i];
	}

	Cell
	age(TimestampTz now) const
	{
		return gauges.oldest_ready < now ? (double) (now - gauges.oldest_ready) / USECS_PER_SEC : 0.0;
	}

	Cell
	rate(TrendEvent event) const
	{
		return null_if(!has_rates, std::round(rates[event] * 1000) / 1000);
	}
};

/* Reads the rights, so that is_visible needs no catalog under the lock. */
QueueListing
begin_listing(FunctionCallInfo fcinfo)
{
	return {fcinfo, setting_tenant(), may_use_all_queues(fcinfo, Right::admin), attendance_read()};
}

bool
is_visible(const QueueListing *listing, const pg_uuid_t *tenant, const char *name)
{
	return memcmp(tenant, listing->tenant, UUID_LEN) == 0 &&
		   (listing->sees_all_queues || may_use_queue(listing->fcinfo, Right::admin, name_from_cstring(name)));
}

/* Ignores the case of ASCII letters. */
bool
is_sought(const QueueListing *listing, const char *name)
{
	if (listing->search == nullptr)
		return true;
	for (const Size size = strlen(listing->search); *name != '\0'; name++)
		if (pg_strncasecmp(name, listing->search, size) == 0)
			return true;
	return false;
}

bool
is_unattended(const QueueListing *listing, const PublishedRows &rows, const QueueState &queue)
{
	return queue.total.ready > 0 && listing->attendance.of_queue(rows, queue) == 0;
}

void
put_queue(QueueListing *listing, const QueueRow *queue, const char *resume_after)
{
	PublishedRows rows = published_open(own_install_id());
	const QueueState *state = rows.find(queue->queue_id);
	const bool is_collected = state != nullptr && state->log_id == queue->log_id;
	const bool is_wanted = !listing->only_unattended || (is_collected && is_unattended(listing, rows, *state));
	const bool is_work = queue->kind == QueueKind::work;
	const TimestampTz now = rows.now;
	const int64 consumers =
		is_collected ? listing->attendance.of_queue(rows, *state) : listing->attendance.of_new_queue(queue->queue_id);
	const auto known = [&](Cell cell, bool applies = true) { return null_if(!is_collected || !applies, cell); };
	Figures figures = {};
	const QueueGauges &gauges = figures.gauges;

	if (is_collected)
	{
		figures.add(*state);
		figures.has_rates = state->trend.watched_since != 0;
	}
	published_close(&rows);
	if (!is_wanted)
		return;
	listing->rows_left--;
	put_row(listing->fcinfo, {queue->name,
							  is_work ? "work" : "log",
							  queue->paused,
							  null_if(consumers == consumers_unknown, consumers),
							  known(gauges.ready),
							  known(gauges.blocked),
							  known(gauges.in_flight),
							  known(gauges.timers + gauges.postponed),
							  known(figures.running, is_work),
							  known(gauges.retrying, is_work),
							  known(gauges.dead),
							  known(gauges.messages),
							  known(figures.partitions, !is_work),
							  known(figures.groups, !is_work),
							  known(figures.age(now)),
							  figures.rate(trend_added),
							  figures.rate(trend_completed),
							  figures.rate(trend_failed),
							  known(now),
							  resume_after});
}

void
list_by_name(QueueListing *listing, Name only)
{
	const char *after;
	const bool has_after = position_argument(listing->fcinfo, arg_after, listing->order, {}, &after);
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen queue stats", ALLOCSET_DEFAULT_SIZES);
	Snapshot snapshot = register_snapshot_for({Table::queues});
	IndexScan scan;

	index_scan_open(&scan, Table::queues, {queue_col_tenant + 1, queue_col_name + 1}, AccessShareLock, snapshot);
	if (only.data != nullptr)
		index_scan_start(&scan, {listing->tenant, only});
	else
		index_scan_start(&scan, {listing->tenant, {key_above, name_from_cstring(has_after ? after : "")}});
	while (listing->rows_left > 0 && index_scan_next(&scan))
		with_row_context(per_row, [&] {
			const char *name = TextDatumGetCString(slot_datum(scan.slot, queue_col_name));
			QueueRow row;

			if (is_sought(listing, name) && is_visible(listing, listing->tenant, name) &&
				!(only.data != nullptr && has_after && strcmp(name, after) <= 0))
			{
				queue_row_from_slot(scan.slot, &row);
				put_queue(listing, &row, position_text(listing->order, {}, name));
			}
		});
	index_scan_close(&scan);
	UnregisterSnapshot(snapshot);
}

Rank
rank_of(const QueueState &queue, char order)
{
	const float *rates = queue.trend.rates;

	return {order == 'b'   ? queue.total.ready + queue.total.blocked
			: order == 'a' ? -Max(queue.total.oldest_waiting(), 0)
			: order == 'd' ? queue.total.dead
						   : (int64) (Max(rates[trend_added], rates[trend_completed]) * 1e6),
			-queue.queue_id};
}

void
list_by_rank(QueueListing *listing)
{
	int64 after[2];
	const bool has_after = position_argument(listing->fcinfo, arg_after, listing->order, after);
	PublishedRows rows = published_open(own_install_id());
	LocalArray<Rank> ranks = {};

	ranks.reserve(rows.queue_count);
	rows.each_queue([&](const QueueState &queue) {
		const Rank rank = rank_of(queue, listing->order);

		if ((!has_after || rank < Rank{after[0], after[1]}) && is_visible(listing, &queue.tenant, queue.name) &&
			is_sought(listing, queue.name) && (!listing->only_unattended || is_unattended(listing, rows, queue)))
			ranks.append(rank);
	});
	published_close(&rows);
	std::make_heap(ranks.begin(), ranks.end());
	for (; ranks.count > 0 && listing->rows_left > 0; ranks.count--)
	{
		const Rank rank = ranks.items[0];
		QueueRow row;

		CHECK_FOR_INTERRUPTS();
		std::pop_heap(ranks.begin(), ranks.end());
		if (queue_find_by_id(-rank.negated_id, &row))
			put_queue(listing, &row, position_text(listing->order, {rank.value, rank.negated_id}));
	}
}

char
order_argument(FunctionCallInfo fcinfo)
{
	require_argument(fcinfo, arg_order_by, "order_by");

	const char *given = text_to_cstring(PG_GETARG_TEXT_PP(arg_order_by));

	for (const char *order : orders)
		if (strcmp(given, order) == 0)
			return order[0];
	raise_invalid(errmsg("invalid order_by \"%s\"", excerpt(given)),
				  errhint("Valid values are name, backlog, age, rate, and dead."));
}

/* A session may attend several queues. */
int64
count_consumers(const QueueListing *listing, const PublishedRows &rows)
{
	const TimestampTz now = GetCurrentTimestamp();
	LocalArray<uint64> seen = {};

	for (const ConsumerEntry &entry : listing->attendance.consumers.entries)
	{
		/* a session's entries are mostly adjacent */
		const bool is_counted = seen.count > 0 && seen.end()[-1] == entry.identity();
		const QueueState *queue = is_counted ? nullptr : rows.find(entry.queue_id);

		if (queue != nullptr && entry.attends(now, queue->total.running() > 0) &&
			is_visible(listing, &queue->tenant, queue->name))
			seen.append(entry.identity());
	}
	std::sort(seen.begin(), seen.end());
	return seen.count == 0 ? listing->attendance.none : std::unique(seen.begin(), seen.end()) - seen.begin();
}

} // namespace

/* queen.list_queue_stats(queue, search, order_by, unattended, after, max_rows) returns setof record */
SQL_FUNCTION(queen_list_queue_stats)
{
	const Name only = has_argument(fcinfo, arg_queue) ? queue_argument(fcinfo, Right::admin) : Name{};
	QueueListing listing = begin_listing(fcinfo);

	if (has_argument(fcinfo, arg_search))
		listing.search = text_to_cstring(PG_GETARG_TEXT_PP(arg_search));
	listing.order = order_argument(fcinfo);
	require_argument(fcinfo, arg_unattended, "unattended");
	listing.only_unattended = PG_GETARG_BOOL(arg_unattended);
	listing.rows_left = max_rows_argument(fcinfo, arg_max_rows);
	InitMaterializedSRF(fcinfo, 0);
	if (only.data != nullptr || listing.order == orders[0][0])
		list_by_name(&listing, only);
	else
		list_by_rank(&listing);
	return (Datum) 0;
}

/* queen.sum_queue_stats() returns record */
SQL_FUNCTION(queen_sum_queue_stats)
{
	const QueueListing listing = begin_listing(fcinfo);
	PublishedRows rows = published_open(own_install_id());
	const TimestampTz now = rows.now;
	int64 consumers = count_consumers(&listing, rows);
	const auto known = [&](Cell cell) { return null_if(now == 0, cell); };
	Figures figures = {};
	const QueueGauges &gauges = figures.gauges;
	int64 queues = 0;
	int64 paused = 0;
	int64 unattended = 0;

	figures.has_rates = now != 0 && listing.attendance.consumers.known;
	rows.each_queue([&](const QueueState &queue) {
		if (is_visible(&listing, &queue.tenant, queue.name))
		{
			figures.add(queue);
			queues++;
			paused += queue.paused;
			consumers += listing.attendance.lone_handlers(rows, queue);
			unattended += is_unattended(&listing, rows, queue);
		}
	});
	published_close(&rows);
	return make_row(
		fcinfo, {known(queues), known(paused), null_if(listing.attendance.none == consumers_unknown, known(unattended)),
				 null_if(consumers == consumers_unknown, known(consumers)), known(gauges.ready), known(gauges.blocked),
				 known(gauges.in_flight), known(gauges.timers + gauges.postponed), known(figures.running),
				 known(gauges.retrying), known(gauges.dead), known(gauges.messages), known(figures.partitions),
				 known(figures.groups), known(figures.age(now)), figures.rate(trend_added),
				 figures.rate(trend_completed), figures.rate(trend_failed), known(now)});
}

} // namespace queen
