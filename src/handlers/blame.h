/*
 * blame.h: whose fault it is that a handler's call has failed. Never raises.
 */
#ifndef QUEEN_HANDLERS_BLAME_H
#define QUEEN_HANDLERS_BLAME_H

#include "handlers/batch.h"
#include "handlers/round.h"

namespace queen
{

enum class Blame
{
	message, /* one of the call's; only this uses an attempt */
	session, /* perhaps, and the message would be buried */
	server,
	doubtful, /* the server's, unless this one message needs too much of it */
};

/* After each call. error is null if it has succeeded. */
void blame_note_call(HandlerRun *run, const ErrorData *error);

Blame blame_for(const HandlerRun *run, const ErrorData *error, const Batch *batch, BatchItems items);

} // namespace queen

#endif
