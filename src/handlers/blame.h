/*
 * blame.h: whose fault it is that a handler's call has failed. Never raises.
 */
#ifndef QUEEN_HANDLERS_BLAME_H
#define QUEEN_HANDLERS_BLAME_H

#include "handlers/batch.h"

namespace queen
{

enum class Blame
{
	message, /* one of the call's; only this uses an attempt */
	session, /* perhaps, and the message would be buried */
	server,
	memory, /* the server's, unless this one message needs too much */
};

/* After each call. error is null if it has succeeded. */
void blame_note_call(int64 handler, const ErrorData *error);

Blame blame_for(int64 handler, const ErrorData *error, const Batch *batch, BatchItems items);

} // namespace queen

#endif
