/*
 * round.h: a round is one batch of a handler, from the take to the last verdict. README.md gives the transactions.
 */
#ifndef QUEEN_HANDLERS_ROUND_H
#define QUEEN_HANDLERS_ROUND_H

#include "core/task_schedule.h"
#include "handlers/target.h"
#include "server/transactions/shared_flush.h"

namespace queen
{

/* What lasts from one round to the next. */
struct HandlerRun
{
	HandlerRow row;
	bool commits;				/* otherwise all happens in the caller's transaction */
	const char *client_objects; /* in a client's session: see handler_session_objects */
	SharedFlush flush;			/* the caller settles it after the last round */
	uint64 current_in;			/* one more than the relations_generation in which its row was last found unchanged */
	core::Micros tenant_checked_at;
	core::Micros succeeded_at; /* its last call that did */
	int64 role_timeout;		   /* the least of its role's limits on statements and transactions; 0: none */
	int64 single_rounds;	   /* the next so many take one message each */
	int64 take_size;		   /* for a function of single events, by the speed of its last calls; 0: one */
	int64 handled;			   /* messages for which a call has returned without rejecting them */
	int64 failed;
};

enum class RoundEnd
{
	more,
	drained, /* there were messages, and none is left */
	idle,
	barred,	  /* the handler was changed or dropped, or has an obstacle */
	stale,	  /* a message is to be tried in a new session */
	troubled, /* by the server; this has been noted */
};

/*
 * One round, or several if their calls are short. Needs a connection to SPI that is not atomic, if it is to commit.
 * Raises for a take that fails, and in a client's session for a cancel, but not for the function's errors.
 */
RoundEnd handler_rounds(HandlerRun *run);

} // namespace queen

#endif
