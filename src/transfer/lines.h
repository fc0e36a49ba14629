/*
 * lines.h: the lines of an export, which docs/reference/export.md describes. One table of fields serves the writer and the reader.
 *
 * All functions raise. No locks.
 */
#ifndef QUEEN_TRANSFER_LINES_H
#define QUEEN_TRANSFER_LINES_H

#include "server/calls/errors.h"
#include "server/pg.h"

namespace queen
{

inline constexpr const char *export_format = "queen-export";
inline constexpr int32 export_version = 1;

enum class LineType
{
	queue,
	group,
	key_limit,
	partition,
	message,
	erased,
	position,
	dedup_key,
	job,
	job_note,
	finished_job,
	attempt,
	step,
	link,
	timer,
	cron,
	dead_letter,
	end,
};

/* A line that stands for a row has the columns of its table. The other lines have these. */
enum QueueLine : int
{
	queue_line_format,
	queue_line_version,
	queue_line_export_id,
	queue_line_exported_at,
	queue_line_name,
	queue_line_kind,
	queue_line_created_at,
	queue_line_options,
	queue_line_declared,
	queue_line_paused,
	queue_line_library_defaults,
	queue_line_first_offset,
};

enum GroupLine : int
{
	group_line_name,
	group_line_start_at,
	group_line_paused,
	group_line_library_defaults,
	group_line_expires,
};

enum KeyLimitLine : int
{
	key_limit_line_key,
	key_limit_line_options,
};

enum PartitionLine : int
{
	partition_line_name,
	partition_line_first_offset,
	partition_line_deleted_until,
};

/* Also of an erased message. */
enum MessageLine : int
{
	message_line_partition,
	message_line_offset,
	message_line_id,
	message_line_enqueued_at,
	message_line_to_group_only,
	message_line_headers,
	message_line_message,
	message_line_payload,
};

enum PositionLine : int
{
	position_line_partition,
	position_line_group,
	position_line_committed,
	position_line_has_completed,
	position_line_attempt_offset,
	position_line_attempts,
	position_line_delivered_to,
	position_line_retry_at,
	position_line_last_error,
	position_line_crashes,
	position_line_replay_from,
	position_line_replay_to,
};

/* A row of queen.log_txns or queen.job_keys, with the partition's name in the place of the first column. */
enum DedupLine : int
{
	dedup_line_partition,
	dedup_line_hash,
	dedup_line_message_id,
	dedup_line_at,
};

enum NoteLine : int
{
	note_line_message_id,
	note_line_note,
};

inline constexpr int end_line_counts = 0;

/* After the columns of the rule: the id that its occurrence has promised. */
inline constexpr int cron_line_next_id = 20;

/* After the columns of the job: the parts of its delivery tag that outlast the lease, and the bits of flow. */
enum JobLine : int
{
	job_line_crashes = 24,
	job_line_once,
	job_line_uncounted,
	job_line_requeued,
	job_line_regained,
	job_line_has_steps, /* these six also of a dead letter */
	job_line_is_needed,
	job_line_needs_unmet,
	job_line_compensates,
	job_line_cancelled,
	job_line_is_compensating,
	job_line_wakes_on_any,
};

inline constexpr int max_line_columns = job_line_wakes_on_any + 1;

struct Line
{
	LineType type;
	Datum values[max_line_columns] = {};
	bool nulls[max_line_columns];
	bool message_is_text = false; /* rather than jsonb; only in the lines of messages, jobs and timers */

	explicit Line(LineType of) : type(of)
	{
		memset(nulls, true, sizeof(nulls));
	}

	void
	set(int column, Datum value, bool null = false)
	{
		values[column] = value;
		nulls[column] = null;
	}

	bool
	has(int column) const
	{
		return !nulls[column];
	}

	bool
	is_true(int column) const
	{
		return has(column) && DatumGetBool(values[column]);
	}

	/* Of a bigint or a time. */
	int64
	int8(int column, int64 otherwise = 0) const
	{
		return has(column) ? DatumGetInt64(values[column]) : otherwise;
	}

	/* Null if it is missing. */
	Jsonb *jsonb(int column) const;
	const char *cstring(int column) const;

	Name name(int column) const;
};

/* The lines of each type between the first and the last. */
struct LineCounts
{
	int64 of[(int) LineType::end];
};

Jsonb *line_counts_jsonb(const LineCounts *counts);

/* As a text without a line break, in the current memory context. */
text *line_write(const Line *line);

/*
 * Parse a line into the current memory context. Its fields are then of the right types and within their ranges, and it
 * has exactly one of message and payload if its type has those. Raises an error of class 22 otherwise.
 */
Line line_read(const char *begin, const char *end);

/* The position of a field's value among the valid words, or 22023. */
int line_word(const Line *line, int column, std::span<const char *const> words);

/* 22023 */
[[noreturn]] void raise_bad_line(const char *message, const char *hint = nullptr);

/* The words of a job's state. */
enum class JobLineState
{
	ready,
	running,
	retrying,
	postponed,
	waiting,
};
inline constexpr const char *job_line_states[] = {"ready", "running", "retrying", "postponed", "waiting"};

inline constexpr const char *kind_words[] = {"log", "work"};

} // namespace queen

#endif
