/*
 * damage.h: pages that cannot be read, which background work passes over where it can.
 */
#ifndef QUEEN_SERVER_TABLES_DAMAGE_H
#define QUEEN_SERVER_TABLES_DAMAGE_H

#include "server/transactions/subtransaction.h"

namespace queen
{

/* Is this the error of a damaged table or index? */
bool is_damage(int sqlstate);

/* Is it an unreadable page or a broken index, rather than a value that will stay corrupt? */
bool damage_is_repairable(const ErrorData *error);

/* As is_damage. If so, it counts for damage_is_recent. Never raises. */
bool damage_note(int sqlstate);

/* Has a worker of this database met damage at its last attempts? Never raises. */
bool damage_is_recent();

/* Raise the error again, unless a worker has met damage. */
void damage_pass_over(ErrorData *error);

/* Not inlined, or the compiler would warn that the jump of an error clobbers fn's variables. */
template <typename Fn>
pg_noinline void
call_apart(const Fn &fn)
{
	fn();
}

/* Returns false if fn has met damage, and was rolled back. It must close what it opens. A session gets the error instead. */
template <typename Fn>
bool
unless_damaged(const Fn &fn)
{
	ErrorData *error = try_in_subtransaction([call = &fn] { call_apart(*call); });

	if (error != nullptr)
		damage_pass_over(error);
	return error == nullptr;
}

} // namespace queen

#endif
