# Two calls of enqueue_many that have the same dedup keys in opposite orders do not deadlock. Both are held in the middle
# of their keys by a third transaction.
# tier: quick

setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.declare_queue('q', 'work');
	CREATE FUNCTION add(VARIADIC keys text[]) RETURNS boolean[] LANGUAGE sql AS $$
		SELECT array_agg(duplicate) FROM queen.enqueue_many('q', (SELECT jsonb_agg(jsonb_build_object('message', k, 'dedup_key', k)) FROM unnest(keys) k))
	$$;
}
teardown
{
	DROP FUNCTION add;
	CALL queen_test_reset();
}

session holder
step h_begin	{ BEGIN; SELECT add('b'); }
step h_commit	{ COMMIT; }

session one
setup			{ SET queen.flush_timeout = '1 h'; }
step one_add	{ SELECT add('a', 'b', 'c'); }

session two
setup			{ SET queen.flush_timeout = '1 h'; }
step two_add	{ SELECT add('c', 'b', 'a'); }

permutation h_begin one_add two_add(one_add) h_commit
