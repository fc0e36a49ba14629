/*
 * guards.cpp: where a call may run. See guards.h.
 *
 * Raises. Locks: guard_write and guard_take call lock_extension. Runs in backends.
 */
#include "server/rights/guards.h"

#include "server/calls/errors.h"
#include "server/tables/relations.h"
#include "server/transactions/xact.h"

namespace queen
{

/* The commit stores a held cursor's rows. For one that can scroll, it begins the query again. */
static bool
is_repeated_for_hold(Portal portal)
{
	return portal != nullptr && portal->holdStore != nullptr && portal->strategy == PORTAL_ONE_SELECT &&
		   (portal->cursorOptions & CURSOR_OPT_SCROLL) != 0 && !portal->atStart;
}

void
guard_push(const char *function)
{
	PreventCommandIfReadOnly(function);
	PreventCommandDuringRecovery(function);
	PreventCommandIfParallelMode(function);
	/* a subscription restricts its triggers to keep a table's owner from changing the session, which we do not do */
	if (InSecurityRestrictedOperation() && !IsLogicalWorker())
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("cannot execute %s within security-restricted operation", function)));
	if (is_repeated_for_hold(ActivePortal))
		raise_wrong_state(
			errmsg("cannot execute %s again for cursor \"%s\"", function, ActivePortal->name),
			errdetail("The commit repeats the query of a cursor WITH HOLD for the rows that were fetched."),
			errhint("Declare the cursor NO SCROLL."));
	transaction_flush_first();
}

void
guard_write(const char *function)
{
	guard_push(function);
	lock_extension();
	transaction_touched();
}

void
guard_take(const char *function, const char *enders)
{
	guard_write(function);
	if (IsolationUsesXactSnapshot())
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_TRANSACTION_STATE),
				 errmsg("cannot execute %s in a transaction of isolation level %s", function,
						XactIsoLevel == XACT_REPEATABLE_READ ? "repeatable read" : "serializable"),
				 errhint("Take messages in a READ COMMITTED transaction; %s work in every isolation level.", enders)));
}

void
guard_procedure(FunctionCallInfo fcinfo, const char *procedure, const char *hint)
{
	const auto *call = (const CallContext *) fcinfo->context;

	if (call == nullptr || !IsA(call, CallContext) || call->atomic || IsSubTransaction())
		ereport(ERROR, (errcode(ERRCODE_INVALID_TRANSACTION_TERMINATION),
						errmsg("%s cannot run inside a transaction block, or be called by a function", procedure),
						errhint("%s", hint)));
	if ((MyXactFlags & XACT_FLAGS_PIPELINING) != 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_TRANSACTION_TERMINATION),
						errmsg("%s cannot run after other statements of a pipeline", procedure),
						errdetail("The call would commit their changes."), errhint("%s", hint)));
}

} // namespace queen
