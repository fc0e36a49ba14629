# The keeper collects the state of queues: at its interval, for each database, and after a crash. Also failures, lack of
# room, a standby, and that the keeper's caches give the same results as a collection without them.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(sleep));    # it counts the runs of one keeper
turn_off(qw(cleanup collector));    # the test runs them by hand

my $node = with_clock(sub {
	new_node('collector', streaming => 1,
		settings => clock_settings() . "queen.state_queues = 192\nqueen.state_groups = 64\nqueen.flush_timeout = 0\nmax_prepared_transactions = 5\nrestart_after_crash = on\nautovacuum = off\n");
});
my $sql = sub { my ($what, $db) = @_; return $node->safe_psql($db // 'postgres', $what) };
my $set = sub { $sql->("ALTER SYSTEM SET $_[0]"); $sql->('SELECT pg_reload_conf()') };
my $keeper = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'queen keeper' AND datname = current_database()";
my $wait = sub { my ($what, $why, $db) = @_; $node->poll_query_until($db // 'postgres', $what) or die "timed out: $why" };
my $attempts = sub { return $sql->('SELECT attempts FROM queen.pg_stat_queen_collector', $_[0]) };
my $wait_attempts = sub { my ($n, $db) = @_; $wait->("SELECT attempts >= $n FROM queen.pg_stat_queen_collector", "collection $n", $db) };
my $task = q{queen.pg_stat_queen_workers WHERE task = 'state' AND database = current_database()};
# A reload makes the keeper run all its tasks.
my $ring = sub {
	my $before = $sql->('SELECT now() FROM pg_reload_conf()');

	$wait->("SELECT last_run > '$before' AND next_run > clock_timestamp() FROM $task", 'the keeper to rest');
};
my $stop_collecting = sub { $set->('queen.collect_interval = 0'); $wait->("SELECT NOT isfinite(next_run) FROM $task", 'collections to stop') };
# The interval is an hour, so keepers collect only when this ends it. Waits for those of the given databases.
my $collected = sub {
	my %before = map { $_ => $attempts->($_) } @_ ? @_ : 'postgres';

	advance_clock(3600, 'monotonic');
	$sql->('SELECT pg_reload_conf()');
	$wait_attempts->($before{$_} + 1, $_) foreach keys %before;
};

# ---- at its interval, from the keeper's start ----

is($sql->('SELECT attempts FROM queen.pg_stat_queen_collector'), '0', 'queen.collect_interval = 0: nothing is collected');
is($sql->('SELECT count(*) FROM queen.pg_stat_queen_queues'), '0', 'and nothing shown');
$sql->(q{SELECT queen.create_queue('w', 'work'); SELECT count(*) FROM queen.enqueue_batch('w', '[1, 2, 3]')});
$sql->(q{SELECT queen.push('l', '1'), queen.push('l', '2')});
$set->("queen.collect_interval = '1 h'");
$wait_attempts->(1);
is($sql->(q{SELECT string_agg(concat_ws(' ', queue, priority, ready), ', ') FROM queen.pg_stat_queen_queues}), 'w high 0, w medium 3, w low 0, l 2', 'then it is, by itself');
$sql->(q{SELECT count(*) FROM queen.dequeue('w', 2, '1 h')});
$sql->(q{SELECT count(*) FROM queen.pop('l', 'g', 1, lease_time => '1 h')});
$collected->();
is($sql->(q{SELECT ready || '/' || in_flight FROM queen.pg_stat_queen_queues WHERE queue = 'w' AND priority = 'medium'}), '1/2', 'what is done to messages is seen');
is($sql->(q{SELECT ready || '/' || in_flight FROM queen.pg_stat_queen_groups WHERE queue = 'l'}), '1/1', 'and to logs');
advance_clock(3600, 'wall');
$collected->();
is($sql->(q{SELECT ready || '/' || in_flight FROM queen.pg_stat_queen_queues WHERE queue = 'w' AND priority = 'medium'}), '3/0', 'what time does, too');
is($sql->(q{SELECT ready || '/' || in_flight FROM queen.pg_stat_queen_groups WHERE queue = 'l'}), '2/0', 'to logs, too, of which nobody told');
# nothing has happened to messages then
$sql->(q{SELECT queen.pause('l', 'g'), queen.pause('w')});
$collected->();
is($sql->(q{SELECT DISTINCT q.paused, l.paused, g.paused FROM queen.pg_stat_queen_queues q, queen.pg_stat_queen_queues l, queen.pg_stat_queen_groups g WHERE q.queue = 'w' AND l.queue = 'l'}), 't|f|t', 'that nothing is delivered');
$sql->(q{SELECT queen.resume('l', 'g'), queen.resume('w')});
$collected->();
my $so_far = $attempts->();
advance_clock(1800, 'monotonic');
$ring->();
is($attempts->(), $so_far, 'nothing is collected before the interval is over');

# ---- after any changes, the keeper's caches give the same results as a collection without them ----

my $all = q{WITH q AS (SELECT *, extract(epoch FROM collected_at) - oldest_ready_age::numeric AS ready_at, extract(epoch FROM collected_at) - oldest_in_flight_age::numeric AS in_flight_at FROM queen.pg_stat_queen_queues),
	g AS (SELECT *, extract(epoch FROM collected_at) - oldest_ready_age::numeric AS ready_at, extract(epoch FROM collected_at) - oldest_in_flight_age::numeric AS in_flight_at FROM queen.pg_stat_queen_groups)
	SELECT string_agg(concat_ws(' ', 'queue', queue, priority, ready, in_flight, blocked, exhausted, expired, messages, dead, timers, CASE WHEN oldest_ready_age > 0 THEN round(ready_at, 3) END,
		CASE WHEN oldest_in_flight_age > 0 THEN round(in_flight_at, 3) END), E'\n' ORDER BY queue_id, priority) FROM q
	UNION ALL SELECT string_agg(concat_ws(' ', 'group', queue, consumer_group, ready, in_flight, blocked, CASE WHEN oldest_ready_age > 0 THEN round(ready_at, 3) END,
		CASE WHEN oldest_in_flight_age > 0 THEN round(in_flight_at, 3) END), E'\n' ORDER BY group_id) FROM g};
my $agrees = sub {
	my ($what) = @_;

	$collected->();
	my $remembered = $sql->($all);
	my $anew = $sql->("BEGIN READ ONLY; DO 'BEGIN PERFORM queen.collect(); END'; $all; COMMIT");
	is($remembered, $anew, "$what: the keeper's memory says what is there");
};
$sql->(q{SELECT count(queen.push('many', to_jsonb(i), partition => 'p' || i % 50)) FROM generate_series(1, 500) i});
$sql->(q{SELECT queen.subscribe('many', 'late', 'latest'), queen.subscribe('many', 'other'), queen.subscribe('many', 'g')});
$agrees->('pushes, subscriptions');
for my $turn (1 .. 3)
{
	$sql->(q{SELECT count(*) FROM generate_series(1, 20), LATERAL queen.pop('many', 'g', 3, auto_ack => true, max_partitions => 2)}) for 1 .. 3;
	$sql->(q{SELECT count(queen.nack(lease, delay => '1 h')) FROM (SELECT DISTINCT lease FROM queen.pop('many', 'other', 10, max_partitions => 5)) d});
	$sql->(q{SELECT count(*) FROM queen.pop('many', 'late', 10, max_partitions => 5, lease_time => '1 h')});
	$sql->(q{SELECT count(queen.push('many', to_jsonb(i), partition => 'p' || i % 70)) FROM generate_series(1, 90) i});
	$agrees->("turn $turn");
}
$sql->(q{SELECT count(queen.seek('many', 'g', 2, 'p' || i)) FROM generate_series(1, 30) i});
$agrees->('cursors that go back');
$sql->(q{SELECT queen.configure('many', '{"retention": "1 s"}')});
advance_clock(2, 'wall');
$sql->('CALL queen.maintain()');
$agrees->('what another session deletes');
$sql->(q{SELECT queen.unsubscribe('many', 'other'); SELECT queen.purge_queue('l'); SELECT queen.push('l', '1'); SELECT queen.drop_queue('many')});
$agrees->('a purge and a drop');
$sql->(q{BEGIN; SELECT queen.push('l', '2'); PREPARE TRANSACTION 'push'});
$collected->();
is($sql->(q{SELECT ready FROM queen.pg_stat_queen_queues WHERE queue = 'l'}), '1', 'what is prepared is not counted');
$sql->(q{COMMIT PREPARED 'push'});
$agrees->('a prepared push');
is($sql->(q{SELECT ready FROM queen.pg_stat_queen_queues WHERE queue = 'l'}), '2', 'but when it is committed');
$sql->(q{UPDATE queen.log_cursors SET committed = committed - 1 WHERE committed >= 0});
$agrees->('cursors that SQL writes');

# more partitions than one collection reads besides those in the feed
$sql->(q{SELECT count(queen.push('wide', to_jsonb(i), partition => 'p' || i)) FROM generate_series(1, 5000) i});
$collected->();
$sql->(q{SELECT count(queen.push('wide', to_jsonb(i), partition => 'p' || i * 600)) FROM generate_series(1, 8) i});
$agrees->('pushes to a few of many partitions');
$sql->(q{SELECT queen.subscribe('wide', 'g'), queen.seek_to_end('wide', 'g'), queen.push('wide', '1', partition => 'p4999')});
$agrees->('a cursor in each, and one message');
$sql->(q{SELECT queen.drop_queue('wide')});
# more timers than are counted at a time
$sql->(q{SELECT count(queen.schedule('l', 'k' || i, '1', delay => '1 h')) FROM generate_series(1, 25000) i});
wait_until(sub { $collected->(); $sql->(q{SELECT timers FROM queen.pg_stat_queen_queues WHERE queue = 'l'}) == 25000 }, 'all timers to be counted');
pass('timers are counted, in several collections');
$agrees->('timers');
with_clock(sub { $node->restart });
$wait->('SELECT attempts > 0 FROM queen.pg_stat_queen_collector', 'the first collection of a keeper');
is($sql->(q{SELECT attempts, (SELECT timers FROM queen.pg_stat_queen_queues WHERE queue = 'l') FROM queen.pg_stat_queen_collector}), '1|25000', 'and as a whole, before the first collection of a keeper');
$sql->(q{SELECT queen.cancel_prefix('l', 'k')});

# ---- a failure is shown and the last state stays; the next keeper repairs the counts and collects again ----

my $pid = $sql->($keeper);
$sql->(q{BEGIN; SELECT queen.create_queue('drift', 'work'); SELECT count(queen.enqueue('drift', '1')) FROM generate_series(1, 5); COMMIT});
$sql->(q{SELECT count(*) FROM queen.dequeue('drift', 5, '1 s')});
$sql->(q{UPDATE queen.queue_priority_state_shard s SET in_flight_count = 2 FROM queen.queues q WHERE q.log_id = s.log_id AND q.name = 'drift' AND in_flight_count > 0});
advance_clock(2, 'wall');
$collected->();
$so_far = $attempts->();
like($sql->('SELECT last_sqlstate, last_error FROM queen.pg_stat_queen_collector'), qr/^QN004\|could not collect the state of queue "drift": its count of in-flight messages is wrong$/, 'a collection fails on a count that is too low');
isnt($sql->(q{SELECT count(*) FROM queen.pg_stat_queen_queues WHERE queue = 'w'}), '0', 'the last state stays');
my $age = $sql->('SELECT snapshot_age FROM queen.pg_stat_queen_collector');
advance_clock(60, 'monotonic');
cmp_ok($sql->('SELECT snapshot_age FROM queen.pg_stat_queen_collector'), '>=', $age + 60, 'and grows older');
$wait->("$keeper AND pid <> $pid" =~ s/SELECT pid/SELECT count(*) = 1/r, 'another keeper');
pass('the keeper has ended, and another one is there');
$wait->("SELECT rebuilds = 1 FROM queen.pg_stat_queen_rollup", 'the counts to be mended');
$ring->();
is($attempts->(), $so_far, 'it collects an interval later, not at once');
$collected->();
is($sql->(q{SELECT ready FROM queen.pg_stat_queen_queues WHERE queue = 'drift' AND priority = 'medium'}), '5', 'and then it is right');
is($sql->('SELECT failures FROM queen.pg_stat_queen_collector'), '1', 'one failure is what there was');
ok($node->log_contains(qr/ERROR: .*could not collect the state of queue "drift"/), 'the log has the error');
ok($node->log_contains(qr/LOG: .*queen keeper is exiting after an error in task "state"/), 'and the end of the keeper');
is($sql->(q{SELECT count(*) FROM queen.verify() WHERE item = 'counts'}), '0', 'counts agree');

# ---- several databases share the memory; a later one gets what is left ----

$sql->('CREATE DATABASE other');
$sql->('CREATE EXTENSION queen', 'other');
$wait_attempts->(1, 'other');
$sql->(q{SELECT queen.enqueue('w', '1', 'high')}, 'other');
$collected->('postgres', 'other');
is($sql->(q{SELECT string_agg(concat_ws(' ', queue, priority, ready), ', ') FROM queen.pg_stat_queen_queues}, 'other'), 'w high 1, w medium 0, w low 0', 'each database sees its own queues');
# of 192 queues, the first database takes 64
$sql->(q{SELECT count(queen.create_queue('filler' || i)) FROM generate_series((SELECT count(*) + 1 FROM queen.queues), 64) i});
$collected->();
my $groups_left_out = 150 - 64 + $sql->('SELECT count(*) FROM queen.pg_stat_queen_groups');
$sql->(q{SELECT count(queen.create_queue('q' || i)), count(queen.subscribe('q' || i, 'g')) FROM generate_series(1, 150) i}, 'other');
$collected->('postgres', 'other');
is($sql->('SELECT queues, left_out_queues, left_out_groups FROM queen.pg_stat_queen_collector', 'other'), "128|23|$groups_left_out", 'what has no room is left out, and counted');
is($sql->(q{SELECT string_agg(DISTINCT queue, ' ') FROM queen.pg_stat_queen_queues WHERE queue IN ('w', 'q126', 'q127', 'q128', 'q150')}, 'other'), 'q126 q127 w', 'the youngest are');
is($sql->('SELECT left_out_queues FROM queen.pg_stat_queen_collector'), '0', 'the other one keeps what it has');
like($sql->(q{SELECT string_agg(item || ' ' || state, ', ') FROM queen.status() WHERE item = 'state'}, 'other'), qr/^state incomplete$/, 'queen.status() says so');
$sql->(q{SELECT count(queen.drop_queue('q' || i)) FROM generate_series(1, 150) i}, 'other');
$collected->('postgres', 'other');
is($sql->('SELECT queues, left_out_queues FROM queen.pg_stat_queen_collector', 'other'), '1|0', 'what is dropped makes room');
$sql->(q{SELECT count(queen.create_queue('q' || i)) FROM generate_series(1, 140) i}, 'other');
$collected->('postgres', 'other');
is($sql->('SELECT left_out_queues FROM queen.pg_stat_queen_collector', 'other'), '13', 'which is taken again');
$sql->(q{SELECT count(queen.create_queue('p' || i)) FROM generate_series(1, 100) i});
$collected->('postgres', 'other');
is($sql->('SELECT queues > 0 AND left_out_queues > 0 FROM queen.pg_stat_queen_collector'), 't', 'now there is too little for the first one');
$sql->('DROP EXTENSION queen', 'other');
$wait->(q{SELECT count(*) = 0 FROM pg_stat_activity WHERE datname = 'other' AND backend_type = 'queen keeper'}, 'its keeper to leave');
$collected->();
is($sql->('SELECT left_out_queues FROM queen.pg_stat_queen_collector'), '0', 'an extension that is dropped gives its memory back');
$sql->('CREATE EXTENSION queen', 'other');
$wait_attempts->(1, 'other');
is($sql->('SELECT count(*) FROM queen.pg_stat_queen_queues', 'other'), '0', 'one that is made anew knows nothing of the old one');
$sql->('DROP DATABASE other');
$sql->(q{SELECT count(queen.drop_queue('p' || i)) FROM generate_series(1, 100) i});

# ---- a standby shows what is collected there, by hand ----

$node->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('collector_standby');
$standby->init_from_backup($node, 'base', has_streaming => 1);
$standby->append_conf('postgresql.auto.conf', 'queen.collect_interval = 1');
with_clock(sub { $standby->start });
is($standby->safe_psql('postgres', 'SELECT count(*) FROM queen.pg_stat_queen_queues'), '0', 'a standby collects nothing by itself');
is($standby->safe_psql('postgres', 'SELECT attempts, collected_at IS NULL FROM queen.pg_stat_queen_collector'), '0|t', 'and says so');
$standby->safe_psql('postgres', 'SELECT queen.collect()');
is($standby->safe_psql('postgres', q{SELECT ready FROM queen.pg_stat_queen_queues WHERE queue = 'drift' AND priority = 'medium'}), '5', 'but when it is told to');
$standby->promote;
$standby->poll_query_until('postgres', 'SELECT attempts > 1 FROM queen.pg_stat_queen_collector') or die 'timed out: a collection';
pass('after its promotion it does');
$standby->stop;

# ---- a crash: nothing is shown before the first collection, which comes at once ----

with_clock(sub { kill_and_revive($node, 0) });
$wait->(q{SELECT count(*) > 0 FROM queen.pg_stat_queen_queues}, 'a collection after the crash');
is($sql->(q{SELECT attempts, failures FROM queen.pg_stat_queen_collector}), '1|0', 'after a crash it is collected at once, and once');
is($sql->(q{SELECT ready FROM queen.pg_stat_queen_queues WHERE queue = 'drift' AND priority = 'medium'}), '5', 'all of it');

# ---- in the middle of load: exact in its snapshot, so it never fails ----

$sql->(q{SELECT queen.create_queue('load' || i, 'work', '{"max_delivery_attempts": 3, "retry_delay": 0}') FROM generate_series(1, 3) i});
$set->("queen.collect_interval = '1 s'");
my $load = load($node, '-c 8 -j 2 -t 200',
	'put@3' => "\\set q random(1, 3)\nSELECT queen.enqueue('load' || :q, '1', (ARRAY['high', 'medium', 'low'])[1 + :q % 3], CASE WHEN random() < 0.3 THEN interval '1 s' END);\n",
	'take@3' => "\\set q random(1, 3)\nSELECT count(queen.complete(message_id, receipt)) FROM (SELECT * FROM queen.dequeue('load' || :q, 5, '1 s') OFFSET 1) d;\n",
	'push@1' => "\\set p random(1, 30)\nSELECT queen.push('log', '1', partition => 'p' || :p);\n",
	'pop@1' => "SELECT count(*) FROM queen.pop('log', 'g', 10, auto_ack => true, max_partitions => 3);\n",
	'clean@1' => "CALL queen.maintain();\n",
	'collect@1' => "SELECT queen.collect();\nSELECT count(*) FROM queen.pg_stat_queen_queues WHERE ready < 0 OR in_flight < 0;\n");
# time flies, so that leases end, messages expire and the keeper collects, too
wait_until(sub { advance_clock(0.2); $load->{h}->pump_nb; !$load->{h}->pumpable }, 'the load');
finish_load($load, "collections in the middle of load, by several at once, do not fail");
is($sql->('SELECT failures FROM queen.pg_stat_queen_collector'), '0', 'none of them');

# ---- a lock wait does not lengthen the keeper's rest, nor does a session's call ----

my $locker = background($node);
$locker->set_query_timer_restart;
$locker->query_safe('BEGIN; LOCK TABLE queen.messages');
(undef, undef, my $cancelled) = $node->psql('postgres', q{SET statement_timeout = '100 ms'; SELECT queen.collect()});
like($cancelled, qr/canceling statement/, 'a session gives up waiting for a lock');
$wait->(q{SELECT wait_event = 'relation' FROM pg_stat_activity WHERE backend_type = 'queen keeper'}, 'the keeper to wait for the lock');
advance_clock(3600, 'monotonic');
$so_far = $attempts->();
$locker->query_safe('COMMIT');
$locker->quit;
$wait_attempts->($so_far + 2);
pass('a collection that has waited an hour for a lock puts off no other');
is($sql->('SELECT failures FROM queen.pg_stat_queen_collector'), '0', 'and has not failed, nor has the one that was cancelled');

# ---- a held snapshot keeps dead index entries: collections skip them, with the same results ----

$stop_collecting->();
# from here on, leases end and messages expire only when the test says so
stop_clock('wall');
# an older message would stop the scan that passes the expired ones
$sql->('DELETE FROM queen.messages');
my $holder = background($node);
$holder->set_query_timer_restart;
$holder->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
$sql->(q{SELECT queen.create_queue('kept', 'work', '{"max_delivery_attempts": 3}')});
my $consume = sub {
	my ($n, $visibility) = @_;

	$sql->("SELECT count(*) FROM queen.enqueue_batch('kept', (SELECT jsonb_agg(j) FROM generate_series(1, $n) j));
		SELECT count(queen.complete(message_id, receipt)) FROM queen.dequeue('kept', $n, '$visibility')");
};
$consume->(10000, '1 s') for 1 .. 2;
# the scan for the following messages starts a second before them
advance_clock(2, 'wall');
# one of each kind: ready again, exhausted, expired in flight, in flight, never delivered, expired
$sql->(q{SELECT count(*) FROM queen.enqueue_batch('kept', '[1, 2, 3, 4, 5, 6, 7, 8]') a, queen.enqueue_batch('kept', '[1, 2, 3, 4]', 'high', '2 s') b});
$sql->(q{SELECT count(*) FROM queen.dequeue('kept', 3, '1 s')});
$sql->(q{SELECT count(*) FROM queen.enqueue_batch('kept', '[1, 2, 3]', 'high', '2 s')});
$sql->(q{SELECT count(queen.change_visibility(message_id, receipt, '1 h')) FROM queen.dequeue('kept', 1)});
$sql->(q{SELECT count(*) FROM queen.dequeue('kept', 7, '1 s')});
advance_clock(2.1, 'wall');
# dequeues skip the expired message, and the mark rises above it
$sql->(q{SELECT count(*) FROM queen.dequeue('kept', 3, '1 h')});
my $kept = q{SELECT string_agg(concat_ws(' ', v.priority, v.ready, v.in_flight, v.exhausted, v.expired, v.oldest_in_flight_age > 0, abs(v.oldest_ready_age - coalesce(extract(epoch FROM v.collected_at - c.oldest_at), 0)) < 0.001), ', '),
	bool_and((v.ready, v.in_flight, v.exhausted, v.expired) = (c.ready, c.in_flight, c.exhausted, c.expired)), round(min(extract(epoch FROM v.collected_at) - v.oldest_in_flight_age::numeric) FILTER (WHERE v.in_flight > 0), 3)
	FROM queen.pg_stat_queen_queues v, LATERAL (
		SELECT count(*) FILTER (WHERE j.state = 'ready') AS ready, count(*) FILTER (WHERE j.state IN ('running', 'retrying', 'scheduled')) AS in_flight,
			count(*) FILTER (WHERE j.state = 'dead') AS exhausted, count(*) FILTER (WHERE j.state = 'expired') AS expired,
			min(j.enqueued_at) FILTER (WHERE j.state = 'ready') AS oldest_at
		FROM queen.list_jobs('kept', priority => v.priority, max_rows => 100000) j WHERE j.message_id IN (SELECT message_id FROM queen.messages)) c
	WHERE v.queue = 'kept' AND v.priority IS NOT NULL};
# one session, which keeps its floors
my $collector = background($node);
$collector->set_query_timer_restart;
my $answers = sub { return grep { /\S/ } split /\n/, $collector->query_safe("$_[0]") };
$answers->('SET jit = off');
# Collect, and show how many entries of some indexes were read. A session reports no statistics within a DO.
my $met = sub {
	my $sum = "sum(pg_stat_get_xact_tuples_returned(indexrelid)) FROM pg_stat_all_indexes WHERE relid = 'queen.messages'::regclass AND indexrelname ~ '$_[0]'";

	return "DO \$\$ DECLARE n bigint := $sum; BEGIN PERFORM queen.collect(); PERFORM set_config('test.n', ((SELECT $sum) - n)::text, false); END \$\$; SHOW test.n;";
};
# only a slow collection saves floors for the next
tick_clock(0.1, 'wall');
my ($at_first, $by_bottom) = $answers->($met->('') . $kept);
stop_clock('wall');
my ($then, $by_floors) = $answers->($met->('') . $kept);
like($by_bottom, qr/\|t\|/, 'with a held snapshot what is collected is what is counted') or diag($by_bottom);
is($by_floors, $by_bottom, 'behind what was dead it is the same');
cmp_ok($at_first, '>', 20000, 'what is dead is met');
cmp_ok($then, '<', 250, 'once');
# entries that die between two collections are read once, and live ones among them are found
for my $round (1 .. 3)
{
	$consume->(500, '1 h');
	$sql->(q{SELECT count(*) FROM queen.enqueue_batch('kept', '[1, 2]')});
	my ($entries, $is) = $answers->($met->('') . $kept);
	like($is, qr/\|t\|/, "round $round: what is collected is what is counted") or diag($is);
	cmp_ok($entries, '<', 2500, "round $round: of 20,000 dead entries of each index only the new ones are met");
}
# a message that is being dequeued during a collection is not skipped afterwards
$sql->(q{SELECT queen.create_queue('taken', 'work'); SELECT queen.enqueue('taken', '1')});
advance_clock(2.2, 'wall');
$sql->(q{SELECT queen.enqueue('taken', '2')});
my $taker = background($node);
$taker->query_safe(q{BEGIN; SELECT count(*) FROM queen.dequeue('taken', 1, '1 h')});
my $taken = q{SELECT ready, in_flight, oldest_in_flight_age > 2 FROM queen.pg_stat_queen_queues WHERE queue = 'taken' AND priority = 'medium'};
is(join(' ', $answers->("DO 'BEGIN PERFORM queen.collect(); END'; $taken")), '2|0|f', 'behind the held snapshot one is being taken');
$taker->query_safe('COMMIT');
$taker->quit;
is(join(' ', $answers->("DO 'BEGIN PERFORM queen.collect(); END'; $taken")), '1|1|t', 'and then it is the oldest in flight');
# the last dequeued message had its whole time to live left
cmp_ok($sql->($met->('expires_at')), '<', 1000, 'what is consumed is not met again by its time to live');
$sql->(q{UPDATE queen.messages SET enqueued_at = enqueued_at - interval '1 day' WHERE message_id = (SELECT message_id FROM queen.messages WHERE state = 'IN_FLIGHT' AND visible_at > now() LIMIT 1)});
my $oldest = "DO 'BEGIN PERFORM queen.collect(); END'; SELECT max(oldest_in_flight_age) > 80000 FROM queen.pg_stat_queen_queues;";
is(join(' ', $answers->($oldest)), 't', 'the oldest in flight is found despite the held snapshot');
$holder->query('COMMIT');
is(join(' ', $answers->($oldest)), 't', 'and when that has gone');
$collector->quit;
$holder->quit;

# ---- two thousand queues, each with its own counts ----

$node->append_conf('postgresql.conf', "queen.state_queues = 4000\n");
with_clock(sub { $node->restart });
$sql->('TRUNCATE queen.messages');
$sql->(q{SELECT count(queen.create_queue('s' || i, 'work')) FROM generate_series(1, 2000) i});
$sql->(q{SELECT count(queen.enqueue('s' || i, '1', (ARRAY['high', 'medium', 'low'])[1 + i % 3])) FROM generate_series(1, 2000) i, generate_series(1, 1 + i % 4)});
is($sql->($met->('')), '0', 'with many shallow queues the table is read, and no index');
my $each = q{SELECT count(*), count(*) FILTER (WHERE ready = CASE priority WHEN (ARRAY['high', 'medium', 'low'])[1 + n % 3] THEN 1 + n % 4 ELSE 0 END AND messages = ready AND (oldest_ready_age > 0) = (ready > 0))
	FROM (SELECT *, substr(queue, 2)::int AS n FROM queen.pg_stat_queen_queues WHERE queue ~ '^s\d') q};
is($sql->($each), '6000|6000', 'two thousand queues, a row for each of three priorities');
# the other way: a table that is much larger than its messages
# with pglz, jobs below 2 kB are not compressed, and so fill the table
$sql->('ALTER TABLE queen.messages ALTER message SET COMPRESSION pglz');
$sql->(q{SELECT queen.create_queue('bloat', 'work'); SELECT count(*) FROM generate_series(1, 60) i, LATERAL queen.enqueue_batch('bloat', (SELECT jsonb_agg(repeat(md5(i::text || j), 50)) FROM generate_series(1, 100) j))});
cmp_ok($sql->($met->('')), '>=', 2000, 'beside a deep queue the indexes are read');
is($sql->($each), '6000|6000', 'with the same result');
is($sql->(q{SELECT ready FROM queen.pg_stat_queen_queues WHERE queue = 'bloat' AND priority = 'medium'}), '6000', 'also for that queue');

check_log($node, qr/the state of queue "drift"/);
$node->stop;
done_testing();
