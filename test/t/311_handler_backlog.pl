# A handler's short calls, each of which takes the next job in its own transaction.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Handlers;
use Queen;
use Test::More;

my $node = handlers_node('handler_backlog');
my $once = '"max_delivery_attempts": 1';

# Jobs 1 to 20. Those with these numbers run the statement.
sub send_with
{
	my ($queue, $statement, @numbers) = @_;
	my %runs = map { $_ => 1 } @numbers;

	send_to($queue, map { $runs{$_} ? qq{$_, "do": "$statement"} : $_ } 1 .. 20);
}

# Waits until so many jobs have succeeded or died.
sub effects_after
{
	my ($queue, $count) = @_;

	await("(SELECT count(*) FROM effects WHERE queue = '$queue') + count(*) >= $count FROM queen.search_dead('$queue')");
	return effects($queue);
}

my $at_commit = 'DECLARE c CURSOR WITH HOLD FOR SELECT';

sql(q{CREATE FUNCTION fail_twice() RETURNS int LANGUAGE plpgsql AS $$ BEGIN RAISE 'first'; EXCEPTION WHEN others THEN RAISE 'second'; END $$});
# The first failure is repeated in a new session, and that call counts towards the rate.
foreach my $case ([ attempt => $once ], [ rate => qq{$once, "rate_limit": 21, "rate_interval": "1 hour"} ])
{
	my ($queue, $options) = @$case;

	declare($queue, queue => $options);
	send_with($queue, "$at_commit fail_twice()", map { 2 * $_ } 1 .. 10);
	is(effects_after($queue, 20), join(' ', map { 2 * $_ - 1 } 1 .. 10), "a commit that fails does not use the next job's $queue");
}

declare('counts', queue => $once);
sql(q{SELECT queen.pause('counts');
	SELECT queen.enqueue('counts', jsonb_build_object('queue', 'counts', 'n', n), CASE n WHEN 10 THEN 'low' ELSE 'high' END) FROM generate_series(1, 10) n;
	UPDATE queen.queue_priority_state_shard SET ready_count = 0 WHERE ready_count = 1 AND log_id = (SELECT log_id FROM queen.queues WHERE name = 'counts');
	SELECT queen.resume('counts')});
like(effects_after('counts', 9), qr/^1 2 3 4 5 6 7 8 9/, "wrong counts that fail the next job's take do not fail the job before it");

declare('slow_commit', queue => $once);
close_gate();
send_with('slow_commit', "$at_commit pg_sleep(0.02), pg_advisory_xact_lock_shared(1)", 10);
at_gate();
sql(q{SELECT queen.pause('slow_commit')});
open_gate();
handler_is('slow_commit', q{state = 'paused' AND pids = '{}'});
is(effects('slow_commit'), join(' ', 1 .. 10), 'a pause during a slow commit holds for the job that this has taken');
sql(q{SELECT queen.resume('slow_commit')});
is(effects_after('slow_commit', 20), join(' ', 1 .. 20), 'which keeps its attempt and its place');

# If the commit failed, another worker could get the permit of the next job before that job is back, and overtake it.
foreach my $limit (qw(max_in_flight max_in_flight_per_key))
{
	declare($limit, queue => qq{"$limit": 1});
	close_gate();
	send_with($limit, "$at_commit pg_advisory_xact_lock_shared(1)", 10);
	at_gate();
	is(sql("SELECT count(*) FROM (SELECT FROM queen.messages WHERE message ->> 'queue' = '$limit' FOR UPDATE SKIP LOCKED) free"),
		10, "under $limit, a call's commit holds none of the later jobs");
	open_gate();
	await_effects($limit, 20);
}

# Otherwise a crash would make a dead letter of a message that was seen to succeed.
foreach my $case ([ durable => enqueue => $once ], [ log_durable => push => '"max_deliveries": 1' ])
{
	my ($queue, $send, $options) = @$case;

	declare($queue, queue => $options);
	is(error_as('app', qq{DO \$\$ DECLARE written pg_lsn; BEGIN
		FOR i IN 1 .. 20 LOOP
			PERFORM queen.$send('$queue', jsonb_build_object('queue', '$queue', 'n', i, 'see', 'pg_current_wal_insert_lsn()'));
			COMMIT;
			LOOP
				SELECT seen INTO written FROM effects WHERE queue = '$queue' AND n = i::text;
				EXIT WHEN FOUND;
				PERFORM pg_sleep(0.001);
			END LOOP;
			ASSERT pg_current_wal_flush_lsn() > written;
		END LOOP; END \$\$}), '', "$queue: a last attempt is flushed before its effect can be seen");
}

declare('settings', queue => $once);
send_with('settings', "CREATE TEMP TABLE t (); SET transaction_read_only = on", 1 .. 20);
is(await_effects('settings', 20), join(' ', 1 .. 20), "a call's settings and tables reach neither the next take nor the next call");

declare('limited', queue => qq{$once, "max_in_flight": 1}, handler => '"workers": 2');
send_to('limited', 1 .. 120);
is(await_effects('limited', 120), join(' ', 1 .. 120), 'a job that waits for the commit of the one before it is not overlooked');

declare('paused', queue => $once);
send_with('paused', "SELECT queen.pause('paused')", 10);
handler_is('paused', q{state = 'paused' AND pids = '{}'});
is(effects('paused'), join(' ', 1 .. 10), 'a pause holds from the next job on');

sql(q{CREATE FUNCTION act_anew(m jsonb) RETURNS text LANGUAGE sql AS $$ SELECT act(m || '{"see": "0"}') $$});
declare('replaced', queue => $once);
send_with('replaced', "SELECT queen.declare_handler('replaced', 'act_anew(jsonb)')", 10);
is(await_effects('replaced', 20), join(' ', 1 .. 10, map { "$_=0" } 11 .. 20), 'and so does a new declaration');

sql(q{CREATE FUNCTION forever(job queen.delivery) RETURNS uuid LANGUAGE sql AS $$
	INSERT INTO effects (queue) VALUES (job.queue); SELECT queen.enqueue(job.queue, '1') $$});
declare('endless', function => 'forever(queen.delivery)', queue => $once);
send_to('endless', 1);
foreach my $round (1 .. 3)
{
	await_effects('endless', 100 + sql(q{SELECT count(*) FROM effects WHERE queue = 'endless'}));
	sql('ALTER SYSTEM SET queen.handlers = off; SELECT pg_reload_conf()');
	handler_is('endless', q{state = 'off' AND pids = '{}'});
	is(sql(q{SELECT state, attempts FROM queen.list_jobs('endless')}), 'ready|0', "the switch strands no job, round $round");
	sql('ALTER SYSTEM RESET queen.handlers; SELECT pg_reload_conf()');
}

$node->stop;
done_testing();
