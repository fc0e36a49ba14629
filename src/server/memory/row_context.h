/*
 * row_context.h: freeing what the work on one row has allocated. Raises what that work raises.
 */
#ifndef QUEEN_SERVER_MEMORY_ROW_CONTEXT_H
#define QUEEN_SERVER_MEMORY_ROW_CONTEXT_H

#include "server/pg.h"

namespace queen
{

/* Run work() in this context, and then reset it. */
template <typename Work>
void
with_row_context(MemoryContext per_row, Work work)
{
	MemoryContext caller = MemoryContextSwitchTo(per_row);

	work();
	MemoryContextSwitchTo(caller);
	MemoryContextReset(per_row);
}

} // namespace queen

#endif
