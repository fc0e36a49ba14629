# Handlers' calls: effects, errors, verdicts, time limits and cancellations.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Handlers;
use Queen;
use Test::More;

my $node = handlers_node('handler_calls');
my $bad = '"do": "SELECT 1 / 0"';

foreach my $queue (qw(jobs log jobs_array log_array))
{
	declare($queue, function => $queue =~ /array/ ? 'act(jsonb[])' : 'act(jsonb)');
	send_to($queue, 1 .. 70, "71, $bad", 72 .. 90);
	is(await_effects($queue, 89), join(' ', 1 .. 70, 72 .. 90), "$queue: each effect happens once, in order");
	like(dead($queue), qr/^71\|2\|division by zero\nSQLSTATE: 22012\nCONTEXT: .*act\(jsonb\) line \d+/s, "$queue: the bad message is dead with its error");
}
send_to('jobs_array', 101 .. 200);
await_effects('jobs_array', 189);
is(sql(q{SELECT count(DISTINCT xmin::text) FROM effects WHERE n::int > 100}), 1, 'a batch is one transaction');

sql(q{CREATE FUNCTION weigh(ms jsonb[]) RETURNS void LANGUAGE sql AS $$ INSERT INTO effects (queue, n) VALUES (ms[1] ->> 0, cardinality(ms)) $$});
foreach my $case ([qw(large enqueue)], [qw(log_large push)])
{
	my ($queue, $call) = @$case;

	declare($queue, function => 'weigh(jsonb[])');
	sql("SELECT queen.$call('$queue', jsonb_build_array('$queue', repeat('x', 7000000))) FROM generate_series(1, 11)");
	await("sum(n::int) = 11 FROM effects WHERE queue = '$queue'");
	is(effects($queue), '10 1', "$queue: a batch ends after 64 MB");
}

declare('kept', queue => '"keep_finished": "1 h"');

my $id = send_to('kept', '1, "see": "6 * 7"');

await_effects('kept', 1);
is(sql("SELECT state, result FROM queen.get_job('kept', '$id')"), 'completed|"42"', 'what it returns is the result');

sql_as('app', q{CREATE TABLE late (n int UNIQUE DEFERRABLE INITIALLY DEFERRED, m int REFERENCES late (k) DEFERRABLE INITIALLY DEFERRED, k int PRIMARY KEY)});
declare('deferred', function => 'act(jsonb[])');
send_to('deferred', 1, '2, "do": "INSERT INTO late VALUES (1, 2, 1)"', 3);
like(await_effects('deferred', 2) . ' ' . dead('deferred'), qr/^1 3 2\|2\|.*foreign key/, 'a deferred constraint fails its own job');

sql(q{
	CREATE FUNCTION give_up(job queen.delivery) RETURNS void LANGUAGE sql AS $$ SELECT act(job.message); SELECT queen.fail(job.message_id, job.receipt, 'mine') $$;
	CREATE FUNCTION acks(ms queen.message[]) RETURNS void LANGUAGE sql AS $$ SELECT act(message) FROM unnest(ms); SELECT queen.ack(ms[1].lease) $$;
	CREATE FUNCTION nightly() RETURNS text LANGUAGE sql AS $$ SELECT act('{"queue": "nightly", "n": 1}'::jsonb) $$;
	CREATE FUNCTION stubborn(jsonb) RETURNS void LANGUAGE plpgsql AS $$
	BEGIN
		FOR i IN 1 .. ($1 ->> 'n')::int LOOP
			BEGIN PERFORM CASE i WHEN 1 THEN pg_advisory_xact_lock_shared(1) ELSE pg_sleep(3600) END; EXCEPTION WHEN query_canceled THEN END;
		END LOOP;
	END $$});
declare('own', function => 'give_up(queen.delivery)');
send_to('own', 1);
is(dead('own') . ' ' . effects('own'), '1|1|mine 1', 'a verdict of its own stands, with its effect');
declare('log_acks', function => 'acks(queen.message[])', queue => '"max_deliveries": 1');
send_to('log_acks', 1, 2, 3, "4, $bad", 5);
await(q{count(*) = 1 FROM effects WHERE queue = 'log_acks' AND n = '5'});
is(effects('log_acks'), '1 2 3 5', 'its own ack skips no message of a batch that is split');
declare('nightly', function => 'nightly()');
sql(q{SELECT queen.declare_cron('nightly', 'rule', '@every 1s', '{}')});
like(await_effects('nightly', 1), qr/^1/, 'a cron rule calls a function without arguments');
sql(q{SELECT queen.drop_queue('nightly')});
is(sql(q{SELECT count(*) FROM queen.pg_stat_queen_handlers WHERE queue = 'nightly'}), 0, 'a handler is dropped with its queue');
declare('bytes');
sql(q{SELECT queen.enqueue_bytes('bytes', 'x')});
like(dead('bytes'), qr/has bytes/, 'bytes are not passed as a null');

declare('session');
send_to('session', q{1, "do": "SET work_mem = '77MB'; SET search_path = ''; CREATE TEMP TABLE t (); SELECT pg_advisory_lock(7); PREPARE p AS SELECT; SET transaction_read_only = on"},
	q{2, "see": "(current_setting('work_mem'), to_regclass('t'), EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND objid = 7), (SELECT count(*) FROM pg_prepared_statements))"});
is(await_effects('session', 2), '1 2=(4MB,,f,0)', 'nothing of a call reaches the next');

close_gate();
declare('slow', function => 'act(jsonb[])', handler => '"timeout": 0.1');
send_to('slow', '1, "gate": 1');
like(dead('slow'), qr/^1\|2\|the handler has exceeded its time limit/, 'a call has a time limit');
foreach my $case ([ 'caught', 1, qr/time limit/ ], [ 'caught_always', 1000000, qr/^1000000\|1\|/ ])
{
	declare($case->[0], function => 'stubborn(jsonb)', queue => '"max_delivery_attempts": 1, "time_limit": 0.1');
	send_to($case->[0], $case->[1]);
	like(dead($case->[0]), $case->[2], "$case->[0]: also if the function catches the cancel");
}

declare('cancel', function => 'act(jsonb[])', queue => '"max_delivery_attempts": 1');
($id) = split /\n/, send_to('cancel', '1, "gate": 1', 2);
at_gate();
handler_is('cancel', q{state = 'running' AND cardinality(pids) = 1});
sql("SELECT queen.cancel_job('cancel', '$id')");
is(await_effects('cancel', 1) . sql(q{SELECT count(*) FROM queen.search_dead('cancel')}), '20', 'cancel_job ends a call, at no cost to the rest of its batch');

declare('deaf', function => 'stubborn(jsonb)');
$id = send_to('deaf', 5);
at_gate();
sql("SELECT queen.cancel_job('deaf', '$id')");
ok(handler_is('deaf', q{state = 'idle'}), 'the cancel is repeated for a function that catches it');

declare('stuck', function => 'act(jsonb[])', queue => '"max_delivery_attempts": 1');
send_to('stuck', map { qq{$_, "gate": 1} } 1 .. 4);
sql(sprintf(q{SELECT queen.pause('stuck'); SELECT pg_cancel_backend(%d)}, at_gate()));
handler_is('stuck', q{state = 'paused'});
is(sql(q{SELECT count(*) FROM queen.list_jobs('stuck') WHERE state = 'ready'}), 4, 'a pause ends the search for the message that fails');

declare('limited', handler => '"workers": 2', queue => '"visibility_timeout": 1, "max_in_flight_per_key": 1');
sql(q{SELECT queen.enqueue('limited', jsonb_build_object('queue', 'limited', 'n', n, 'gate', 1), key => k) FROM (VALUES (1, 'a'), (2, 'a'), (3, 'b')) v (n, k)});
at_gate(2);
is(sql(q{SELECT string_agg(message ->> 'n', ' ' ORDER BY message ->> 'n') FROM queen.messages WHERE receipt IS NOT NULL AND visible_at - delivered_at > '5 min'}),
	'1 3', 'workers run side by side, within the limits, and their leases outlast the time limit');
like(error_as('app', q{BEGIN; SET statement_timeout = 300; CALL queen.run_handlers('limited')}), qr/statement timeout/, 'run_handlers waits for them');
open_gate();
like(await_effects('limited', 3), qr/1.*2/, 'the jobs of a key keep their order');

declare('behind');
like(
	error_as('app', q{SELECT pg_advisory_lock(1), queen.enqueue('behind', '{"gate": 1}');
		DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 1 AND NOT granted) LOOP PERFORM pg_sleep(0.01); END LOOP; END $$;
		SET statement_timeout = '3 min'; CALL queen.run_handlers('behind')}),
	qr/WARNING: .* is waiting for a lock of this session/, 'run_handlers does not wait for a process that waits for it');

sql(q{SELECT queen.pause('kept')});
send_to('kept', 2);
handler_is('kept', q{state = 'paused'});
is(sql_as('app', q{CALL queen.run_handlers('kept')}), '0|0', 'a pause holds');
sql(q{SELECT queen.resume('kept')});
is(await_effects('kept', 2), '1=42 2', 'and ends');
check_log($node);

done_testing();
