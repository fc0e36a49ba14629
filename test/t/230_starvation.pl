# Jobs that keep coming back starve neither new jobs nor each other, and new jobs do not starve them.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node;
sub sql { return $node->safe_psql('postgres', $_[0], timeout => $PostgreSQL::Test::Utils::timeout_default); }

my $routines = <<'SQL';
CREATE FUNCTION take(q text, via text, most integer) RETURNS TABLE (id uuid, token uuid, n integer) LANGUAGE plpgsql AS $$
BEGIN
	CASE via
	WHEN 'dequeue' THEN RETURN QUERY SELECT message_id, receipt, message::integer FROM queen.dequeue(q, most);
	WHEN 'dequeue_many' THEN RETURN QUERY SELECT message_id, receipt, message::text::integer FROM queen.dequeue_many(q, most);
	WHEN 'dequeue_any' THEN RETURN QUERY SELECT message_id, receipt, message::integer FROM queen.dequeue_any(ARRAY[q], most);
	WHEN 'pop' THEN RETURN QUERY SELECT NULL::uuid, lease, message::integer FROM queen.pop(q, max_messages => most, max_partitions => most);
	ELSE RETURN QUERY SELECT (d ->> 'id')::uuid, (d ->> 'lease')::uuid, (d ->> 'message')::integer
		FROM json_array_elements(queen.worker_take(md5(q)::uuid, ARRAY[q], slots => most) -> 'deliveries') d;
	END CASE;
END $$;

CREATE FUNCTION finish(id uuid, token uuid, verdict text) RETURNS boolean RETURN CASE verdict
	WHEN 'complete' THEN CASE WHEN id IS NULL THEN queen.ack(token) > 0 ELSE queen.complete(id, token) END
	WHEN 'postpone' THEN queen.postpone(id, token, '0')
	WHEN 'retry' THEN queen.retry(id, token, '0')
	WHEN 'requeue' THEN queen.requeue(id, token)
	WHEN 'time out' THEN queen.change_visibility(id, token, '0') IS NOT NULL
	WHEN 'nack' THEN queen.nack(token) = 'retry'
	WHEN 'release' THEN queen.release(token) END;

CREATE FUNCTION fill(q text, first integer, last integer, key text DEFAULT NULL) RETURNS void LANGUAGE sql AS $$
	SELECT queen.enqueue(q, to_jsonb(n), key => key) FROM generate_series(first, last) n
$$;

-- One call, with one verdict for all its jobs.
CREATE FUNCTION step(q text, verdict text, most integer DEFAULT 1) RETURNS text
RETURN (SELECT string_agg(n::text, ' ') FROM take(q, 'dequeue', most) WHERE finish(id, token, verdict));

-- The first jobs, which are negative, always come back, and there is always a backlog behind them. Returns the number of
-- deliveries until 20 of the backlog are completed and each of the first has come four times, or null.
-- A rate allows three more deliveries after every second call.
CREATE PROCEDURE compete(verdict text, via text, most integer, key text, limited text, stubborn integer, INOUT deliveries integer DEFAULT 0)
LANGUAGE plpgsql AS $$
DECLARE
	q text := gen_random_uuid();
	times integer[] := array_fill(0, ARRAY[stubborn]);
	completed integer := 0;
	batch integer[];
BEGIN
	IF via = 'pop' THEN
		PERFORM queen.create_queue(q, 'log', '{"max_deliveries": 1000, "retry_delay": 0, "rate_interval": "1 day"}');
		PERFORM queen.push(q, to_jsonb(n), n::text) FROM generate_series(-stubborn, 19) n;
	ELSE
		PERFORM queen.create_queue(q, 'work', '{"max_delivery_attempts": 100, "retry_delay": 0, "rate_interval": "1 day", "rate_interval_per_key": "1 day"}');
		PERFORM fill(q, -stubborn, 29, key);
	END IF;
	FOR round IN 1..50 * stubborn LOOP
		IF round = 1 AND limited <> '' OR round % 2 = 1 AND limited LIKE 'rate%' THEN
			PERFORM queen.configure(q, jsonb_build_object(limited, deliveries + 3));
		END IF;
		COMMIT;
		batch := ARRAY(SELECT n FROM take(q, via, most) WHERE finish(id, token, CASE WHEN n < 0 THEN verdict ELSE 'complete' END) IS NOT FALSE);
		deliveries := deliveries + cardinality(batch);
		times := ARRAY(SELECT t + (-i = ANY (batch))::integer FROM unnest(times) WITH ORDINALITY u (t, i));
		IF verdict = 'roll back' AND 0 > ANY (batch) THEN
			ROLLBACK;
			CONTINUE;
		END IF;
		completed := completed + count(*) FROM unnest(batch) n WHERE n >= 0;
		PERFORM fill(q, 0, 0, key) FROM unnest(batch) n WHERE n >= 0 AND via <> 'pop';
		IF completed >= 20 AND 4 <= ALL (times) THEN
			RETURN;
		END IF;
	END LOOP;
	deliveries := NULL;
END $$;
SQL

# Runs all the scenarios, each the arguments of compete(), in one session.
sub all_within
{
	my ($bound, $title, @scenarios) = @_;
	my @deliveries = split /\n/, sql("\\pset null never\n" . join('', map { "CALL compete($_);\n" } @scenarios));

	is(join("\n", map { "$scenarios[$_]: $deliveries[$_]" } grep { $deliveries[$_] eq 'never' || $deliveries[$_] > $bound } 0 .. $#scenarios), '', $title);
}

foreach my $preload ('queen', '')
{
	my $mode = $preload ? 'preloaded' : 'not preloaded';
	my @limits = ("NULL, ''", "'k', ''");

	push @limits, "NULL, 'rate_limit'", "'k', 'rate_limit_per_key'", "NULL, 'max_in_flight'", "'k', 'max_in_flight_per_key'" if $preload;
	$node = new_node("starvation$preload", preload => $preload);
	sql($routines);

	foreach my $verdict ('postpone', 'retry', 'requeue', 'time out')
	{
		all_within(250, "$mode: jobs that $verdict share the queue with new ones",
			map { ("'$verdict', 'dequeue', 1, $_, 15", "'$verdict', 'dequeue_many', 10, $_, 15") } @limits);
	}
	all_within(250, "$mode: also in lists of queues",
		map { ("'postpone', 'dequeue_any', 2, $_, 15", "'requeue', 'worker_take', 3, $_, 15") } @limits);
	all_within(1800, "$mode: also if more are due than a call reads", map { "'postpone', 'dequeue_many', 20, $_, '', 200" } 'NULL', "'k'");
	all_within(150, "$mode: jobs that keep rolling back step aside",
		map { ("'roll back', 'dequeue', 1, $_, 5", "'roll back', 'dequeue_many', 3, $_, 5") } @limits);
	all_within(250, "$mode: partitions that keep failing share a log with the others",
		map { ("'nack', 'pop', 1, $_, 15", "'nack', 'pop', 4, $_, 15", "'release', 'pop', 2, $_, 15") } grep { /NULL/ } @limits);

	foreach my $key ('NULL', "'k'")
	{
		my $fresh = "SELECT queen.drop_queue('q') \\gset\nSELECT fill('q', 1, 40, $key) \\gset\n";
		my $steps = sub { sql($fresh . $_[0]) =~ tr/\n/ /r };

		is($steps->("SELECT step('q', 'postpone');" x 11 . "SELECT step('q', 'complete');" x 3), '1 ' x 11 . '2 1 3',
			"$mode, key $key: a job comes back first ten times, and then waits for one new job");
		is($steps->("SELECT step('q', 'retry', 30); SELECT step('q', 'complete', 40)"), join(' ', 1 .. 30, 1 .. 40),
			"$mode, key $key: a batch that has failed once comes again first, and in order");
		is($steps->("SELECT step('q', 'postpone', 40); SELECT fill('q', 41, 42, $key) \\gset\nSELECT step('q', 'complete', 42)"), join(' ', 1 .. 40, 1 .. 42),
			"$mode, key $key: so do jobs that were due before the new ones came");
	}

	is( sql(q{SELECT queen.create_queue('waits', 'work', '{"dedup_until": "delivered"}'), queen.enqueue('waits', '1', dedup_key => 'x') AS id \gset
			SELECT step('waits', 'requeue'); SELECT step('waits', 'requeue');
			SELECT state, attempts, queen.enqueue('waits', '2', dedup_key => 'x') = :'id' FROM queen.get_job('waits', :'id')}),
		"1\n1\nready|0|t", "$mode: a job that was requeued twice still counts as undelivered");
	is( sql(q{SELECT queen.create_queue('poison', 'work', '{"max_delivery_attempts": 100, "retry_delay": 0}'), fill('poison', 1, 2) \gset} . "\n"
			  . "BEGIN; SELECT step('poison', 'complete'); ROLLBACK;" x 24) =~ tr/\n//dr,
		'1' x 10 . '2' x 10 . '1212', "$mode: jobs that keep rolling back take turns if there is nothing else");

	# without preloading, this fails once in 2^50 runs
	my $calls = 0;

	sql("SELECT fill('brief', 1, 2)");
	$calls++ while $calls < 53 && sql("SELECT step('brief', 'postpone')") == 1;
	cmp_ok($calls, '<', 53, "$mode: a session for each call starves no job");
	is(sql('SELECT count(*) FROM queen.verify()'), 0, "$mode: the tables are consistent");
	$node->stop;
}

done_testing();
