/*
 * result_rows.h: rows of queen.results. See README.md. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_RESULTS_RESULT_ROWS_H
#define QUEEN_WORKQUEUE_RESULTS_RESULT_ROWS_H

#include "core/types.h"
#include "server/calls/json_writer.h"
#include "server/tables/table_access.h"
#include "server/transactions/xact.h"

namespace queen
{

extern const TransactionParticipant results_participant;

enum class ResultState
{
	pending,
	completed,
	failed,
	cancelled,
	gathering, /* the row of a group */
};

const char *result_state_name(ResultState state);

struct ResultRow
{
	core::Uuid key;
	const char *member; /* empty, except for the members of a group */
	pg_uuid_t tenant;
	const char *queue;
	ResultState state;
	int64 job_queue_id; /* this and the next one are 0 unless a job's report or end has written it */
	core::Uuid job_id;
	TimestampTz written_at;
	TimestampTz expires_at;
	int32 number;  /* a member's position, or a group's size; -1: unknown */
	int32 counted; /* of a group: its members that have ended, less those that were added later */
	Datum value;   /* JSON as text; 0: none */
	const char *error;
	ItemPointerData tid;
};

core::Uuid result_key(const pg_uuid_t *tenant, Name queue, std::string_view id);

/* Open a scan by key and member. */
void results_open(IndexScan *scan, LOCKMODE mode);

/* The row's value may point into the slot. */
ResultRow result_read(TupleTableSlot *slot);

/* As an element of an array. The value comes as a string, which any parser and jsonb can take. */
void result_write_json(JsonWriter *out, std::string_view id, const ResultRow &row);

/* Find a row, expired or not, and wait for its lock. Also waits for a transaction that is inserting it. */
bool result_lock(const core::Uuid &key, const char *member, ResultRow *row);

/* These two wake those who wait for it, after the commit. The first returns false at once if the row exists. */
bool result_insert(ResultRow row);
void result_update(ResultRow row);

/* Delete a row that this transaction has locked, with any members. */
void result_delete(const ResultRow &row);

/* The board's key for changes of a result; with a null pointer, for more changes than a transaction remembers. */
uint64 result_board_key(const core::Uuid *key);

/* One step of deleting the rows that had expired at a time. Returns false at the end. Never waits. */
bool results_expire_step(TimestampTz *from, TimestampTz now);

} // namespace queen

#endif
