/*
 * worker_declaration.h: a call of queen.worker_declare, which goes on past the parts that fail. All functions raise.
 */
#ifndef QUEEN_ADMIN_WORKER_DECLARATION_H
#define QUEEN_ADMIN_WORKER_DECLARATION_H

#include "consumer/roster.h"
#include "server/calls/json_writer.h"
#include "server/transactions/timed_wait.h"

namespace queen
{

struct RuleName
{
	Name queue;
	Name name;
};

struct Declaration
{
	RosterEntry worker;
	bool is_repeat;				  /* it has been carried out before, so a newer release may have changed things since */
	bool on_node;				  /* a proxy creates queues and groups */
	LocalArray<Name> work_queues; /* that it consumes; a log may have consumers that know nothing of its rules */
	JsonWriter out;				  /* in its array of problems */
	bool is_unfinished;			  /* a part has met a lock */
	bool has_deferred;			  /* cron rules were left to a newer release */
	LocalArray<RuleName> removed;
};

/* Raise the error of an invalid value, and add any other to the problems. rule may be empty. */
void declaration_note_error(Declaration *declaration, RuleName where, ErrorData *error);

/* Run a part of the declaration. Returns whether it has succeeded. */
template <typename Part>
bool
declaration_try(Declaration *declaration, RuleName where, Part part)
{
	ErrorData *error = try_without_waiting(part);

	if (error != nullptr)
		declaration_note_error(declaration, where, error);
	return error == nullptr;
}

/* Make the owner's cron rules on the worker's queues those of the object "cron", and note them in the worker's profile. */
void declaration_set_rules(Declaration *declaration, Jsonb *cron);

} // namespace queen

#endif
