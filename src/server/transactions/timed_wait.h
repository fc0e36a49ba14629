/*
 * timed_wait.h: lock waits with their own timeout.
 */
#ifndef QUEEN_SERVER_TRANSACTIONS_TIMED_WAIT_H
#define QUEEN_SERVER_TRANSACTIONS_TIMED_WAIT_H

#include "server/calls/errors.h"
#include "server/pg.h"
#include "server/settings.h"
#include "server/transactions/subtransaction.h"
#include "server/transactions/xact.h"

namespace queen
{

/*
 * Run fn(arg), limiting each heavyweight lock wait to timeout_ms (0: no limit), or to lock_timeout if that is shorter
 * and respect_lock_timeout is set. Returns false if timeout_ms expired. The caller must then raise its own error,
 * because nothing has cleaned up after the caught one. Other errors, including cancels and deadlocks, pass through.
 */
bool run_with_timeout(int timeout_ms, bool respect_lock_timeout, void (*fn)(void *), void *arg);

template <typename Fn>
bool
run_with_timeout(int timeout_ms, bool respect_lock_timeout, Fn fn)
{
	const auto call = [](void *arg) { (*(Fn *) arg)(); };

	return run_with_timeout(timeout_ms, respect_lock_timeout, call, &fn);
}

/*
 * The same with queen.flush_timeout, which does not run while a synchronous standby stalls the database's commits.
 * lock_timeout applies, too, except in a commit: failing that would cost all the work of the transaction.
 */
bool within_flush_timeout(void (*fn)(void *), void *arg);

template <typename Fn>
bool
within_flush_timeout(Fn fn)
{
	return within_flush_timeout([](void *arg) { (*(Fn *) arg)(); }, &fn);
}

/*
 * Wait for the locks that fn(arg) takes, without keeping them: it runs in a subtransaction that is rolled back. The
 * caller may go on after timeout_ms. A shorter lock_timeout raises as usual.
 */
void wait_and_release(int timeout_ms, void (*fn)(void *), void *arg);

/*
 * try_in_subtransaction for work that must not wait for another transaction: that fails with 55P03. Cancels are raised.
 * The timeout leaves time for the locks that are only ever held briefly, such as that for extending a table.
 */
template <typename Fn>
ErrorData *
try_without_waiting(Fn fn, int timeout_ms = 10)
{
	ErrorData *error = try_in_subtransaction([&] {
		if (!run_with_timeout(timeout_ms, false, fn))
			ereport(ERROR,
					(errcode(ERRCODE_LOCK_NOT_AVAILABLE), errmsg("another transaction holds a lock that it needs")));
	});

	if (error != nullptr && ERRCODE_TO_CATEGORY(error->sqlerrcode) == ERRCODE_OPERATOR_INTERVENTION)
		ReThrowError(error);
	return error;
}

/* May the same call succeed later, without anybody changing it or its rights? */
inline bool
error_is_passing(const ErrorData *error)
{
	const int category = ERRCODE_TO_CATEGORY(error->sqlerrcode);

	return error->sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE || error->sqlerrcode == errcode_flush_timeout ||
		   error->sqlerrcode == errcode_counts_drifted || category == ERRCODE_TRANSACTION_ROLLBACK ||
		   category == ERRCODE_INSUFFICIENT_RESOURCES || category == ERRCODE_SYSTEM_ERROR;
}

} // namespace queen

#endif
