/*
 * test_mode.h: taking messages for an application's test, whose transaction will probably roll back.
 *
 * "Tests" in src/consumer/README.md lists what differs. with_test_mode raises what its function does.
 */
#ifndef QUEEN_SERVER_TRANSACTIONS_TEST_MODE_H
#define QUEEN_SERVER_TRANSACTIONS_TEST_MODE_H

#include "server/pg.h"

namespace queen
{

struct TestMode
{
	bool is_on;		  /* during a call */
	bool was_on;	  /* in this transaction */
	uint32 rollbacks; /* of this session, also to savepoints; each may have ended a test */
};

inline constinit TestMode test_mode = {};

template <typename Fn>
pg_noinline void
with_test_mode(bool is_test, Fn fn)
{
	if (!is_test || test_mode.is_on)
		return fn();
	test_mode.is_on = test_mode.was_on = true;
	PG_TRY();
	{
		[&]() pg_noinline { fn(); }();
	}
	PG_FINALLY();
	{
		test_mode.is_on = false;
	}
	PG_END_TRY();
}

} // namespace queen

#endif
