/*
 * subtransaction.h: running something that may fail without failing the transaction.
 */
#ifndef QUEEN_SERVER_TRANSACTIONS_SUBTRANSACTION_H
#define QUEEN_SERVER_TRANSACTIONS_SUBTRANSACTION_H

#include "server/transactions/caught_error.h"

namespace queen
{

/* Returns null, or the error for which fn was rolled back. The caller must raise a cancel again. */
template <typename Fn>
ErrorData *
try_in_subtransaction(Fn fn)
{
	MemoryContext context = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;
	ErrorData *volatile error = nullptr;

	BeginInternalSubTransaction(nullptr);
	MemoryContextSwitchTo(context);
	PG_TRY();
	{
		fn();
		ReleaseCurrentSubTransaction();
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		error = copy_caught_error();
		FlushErrorState();
		RollbackAndReleaseCurrentSubTransaction();
	}
	PG_END_TRY();
	MemoryContextSwitchTo(context);
	CurrentResourceOwner = owner;
	return error;
}

} // namespace queen

#endif
