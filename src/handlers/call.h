/*
 * call.h: calling a handler's function, and undoing what it does to the session. Raises what the function raises.
 */
#ifndef QUEEN_HANDLERS_CALL_H
#define QUEEN_HANDLERS_CALL_H

#include "handlers/batch.h"
#include "workqueue/flows/step_watch.h"

namespace queen
{

/*
 * Returns the job's result as jsonb, or 0. The function's changes of settings end with the call. With is_last, nothing else of
 * the user's follows in this transaction, so deferred triggers fire.
 */
Datum handler_call(const HandlerRow *row, const HandlerTarget *target, BatchItems items, bool is_last,
				   StepWatch *watch);

/* In a handler's process, between calls: as DISCARD ALL, but plans and the cached values of sequences are kept. Needs a transaction and a snapshot. */
void handler_reset_session();

/* The same in a client's session, which keeps the cursors, prepared statements and temporary objects that it had. */
const char *handler_session_objects();
void handler_drop_new_objects(const char *earlier);

/* The text of a failed attempt. */
const char *handler_error_text(const ErrorData *error);

} // namespace queen

#endif
