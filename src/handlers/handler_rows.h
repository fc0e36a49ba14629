/*
 * handler_rows.h: queen.handlers. It has names and no OIDs, which a restore could confuse. All functions raise.
 */
#ifndef QUEEN_HANDLERS_HANDLER_ROWS_H
#define QUEEN_HANDLERS_HANDLER_ROWS_H

#include "server/calls/errors.h"
#include "server/memory/containers.h"

namespace queen
{

struct HandlerRow
{
	pg_uuid_t tenant;
	const char *queue;
	const char *group; /* empty for a work queue */
	int64 id;		   /* random; names it in shared memory */
	const char *schema;
	const char *function;
	const char *argument; /* its type; empty if there is none */
	const char *owner;	  /* of the function, when it was declared */
	const char *role;
	const char *search_path;
	int32 workers;
	int32 max_messages;
	int64 timeout; /* 0: not chosen */
	TimestampTz declared_at;
	ItemPointerData tid;

	bool
	is_of_log() const
	{
		return group[0] != '\0';
	}
};

/* Those of one queue, of a tenant if that is null, or of all if that is null too; in the order of their names. */
LocalArray<HandlerRow> handlers_read(const pg_uuid_t *tenant = nullptr, const Name *queue = nullptr);

/* With for_update, it first waits for other transactions that change the queue's handlers. */
bool handler_find(const pg_uuid_t *tenant, Name queue, Name group, HandlerRow *row, bool for_update = false);

/* Insert the row, or replace the one at its tid. */
void handler_store(const HandlerRow *row);
void handler_delete(const HandlerRow *row);
int64 handlers_delete_of_queue(const pg_uuid_t *tenant, Name queue);

/* Have the pulse read the table again when this transaction commits. */
void handlers_note_change();

} // namespace queen

#endif
