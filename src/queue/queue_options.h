/*
 * queue_options.h: the options of a queue. queue_options.inc lists them.
 */
#ifndef QUEEN_QUEUE_QUEUE_OPTIONS_H
#define QUEEN_QUEUE_QUEUE_OPTIONS_H

#include "core/segment.h"
#include "server/pg.h"
#include "server/settings.h"

namespace queen
{

inline constexpr int64 retry_exponential = -1;
inline constexpr int64 option_off = -1;

/* No count of deliveries reaches it. It is also the stored value. */
inline constexpr int32 unlimited_deliveries = PG_INT32_MAX;

/* Each kind has its own SQL functions. */
enum class QueueKind
{
	log,
	work,
};

/* Bounds that also apply to arguments of functions. */
inline constexpr int64 min_lease_time = USECS_PER_SEC;
inline constexpr int64 max_lease_time = 12 * USECS_PER_HOUR;
inline constexpr int64 max_dedup_window = 30 * USECS_PER_DAY;
inline constexpr int64 max_retention = 3650 * USECS_PER_DAY;
inline constexpr int64 max_message_delay = 365 * USECS_PER_DAY;
inline constexpr int64 max_fixed_retry_delay = 12 * USECS_PER_HOUR;
inline constexpr int64 min_visibility = USECS_PER_SEC;
inline constexpr int64 max_visibility = 6 * USECS_PER_HOUR;
inline constexpr int32 max_attempts_limit = PG_INT16_MAX;
inline constexpr int32 max_deliveries_limit = 1000;
inline constexpr int64 min_ttl = USECS_PER_SEC;
inline constexpr int64 max_ttl = max_retention;

enum class OnDuplicate
{
	drop,
	error,
};

enum class DedupUntil
{
	delivered,
	done,
	window,
};

enum class OnExpiry
{
	remove,
	dead,
};

enum class RateCounts
{
	deliveries,
	jobs,
};

/* The types of options, as the code sees them. */
namespace option_type
{
using duration = int64; /* microseconds */
using age = int64;		/* the same, or option_off */
using backoff = int64;	/* the same, or retry_exponential */
using integer = int32;
using limit = int32;	  /* or option_off */
using deliveries = int32; /* or unlimited_deliveries */
using codec = int32;	  /* a level of zstd; 0 stores messages as they are */
using boolean = bool;
using on_duplicate = OnDuplicate;
using dedup_end = DedupUntil;
using expiry_end = OnExpiry;
using rate_unit = RateCounts;
} // namespace option_type

/* The options in force, in the order of the reference. */
struct QueueOptions
{
	bool of_work_queue = false; /* some defaults depend on it */
#define OPTION(name, kind, type, initial, ...) option_type::type name = initial;
#include "queue/queue_options.inc"
#undef OPTION
};

struct QueueRow;

/* Set row->options from the row's columns. */
void queue_options_read(QueueRow *row);

/* Merge a JSON object of options into the row's columns. Raises 22023 for an unknown name or an invalid value. */
void queue_options_merge(QueueRow *row, Jsonb *changes);

/* All options of the queue's kind, as a JSON object. */
Datum queue_options_jsonb(const QueueRow *row);

/* If the object has all options, as when it was read and is written back, those that differ; otherwise the object. */
Jsonb *queue_options_edited(const QueueRow *row, Jsonb *options);

/* Has an admin or the application set this option, which exists, even to its default? */
bool queue_option_is_set(const QueueRow *row, const char *name);

/* Convert a library's defaults to their stored form (22023), and back. Nothing prints as null. */
Jsonb *library_defaults_parse(QueueKind kind, Jsonb *given);
Jsonb *library_defaults_print(Jsonb *stored);

/*
 * Apply stored defaults, which may be null, to those of row->options that nobody has set. queue_options_read does so for
 * a work queue; those of a log belong to each consumer group.
 */
void queue_options_add_defaults(QueueRow *row, Jsonb *defaults);

/* The delay before delivery number attempts + 1, with its jitter. Never raises. */
int64 retry_delay_of(const QueueOptions *options, int32 attempts);

} // namespace queen

#endif
