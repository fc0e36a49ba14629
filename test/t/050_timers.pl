# Timers by the pulse: in time, exactly once whatever is killed, without waking anybody for nothing, and without waiting for anybody long.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Pulse;
use Queen;
use Test::More;

turn_off(qw(sleep));    # it counts the runs of one pulse; 246_sleep_deadlines has timers with sleep

# Without queen.flush_timeout, only the pulse's own limit ends its waits for locks. Autovacuum would use transaction ids.
my $node = with_clock(sub {
	new_node('timers', streaming => 1, settings => clock_settings() . "restart_after_crash = on\nqueen.max_workers = 8\nautovacuum = off\nqueen.history_days = 0\nqueen.flush_timeout = 0\nqueen.wait_poll_interval = 1h\n");
});
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $gone = sub { my ($queue, $what) = @_; wait_for_sql($node, "SELECT queen.count_timers('$queue') = 0", $what) };
my $fires = sub { $gone->(@_); pass($_[1]) };
my $holder = background($node);
$holder->set_query_timer_restart;

# 200 commits of a statement must not wake the pulse.
sub wakes_nobody
{
	my ($statement, $what) = @_;

	wake_pulse($node);
	my ($fires_before, $wakes_before) = pulse_runs($node);
	$sql->("$statement;" x 200);
	wake_pulse($node);
	my ($fires, $wakes) = pulse_runs($node);
	is($fires - $fires_before, 0, "$what: the pulse does not look for timers");
	cmp_ok($wakes - $wakes_before, '<=', 10, "$what: it is not woken");
}

$sql->(q{
	CREATE TABLE plan (n bigserial, key text, message bigint, gone boolean);
	CREATE SEQUENCE numbers;
	-- A timer is scheduled, moved or cancelled, and what came of it is written down by the same transaction. Who has a key has it to the end, so
	-- the last line of a key is the timer that is there.
	CREATE FUNCTION act(k text, number bigint) RETURNS void LANGUAGE plpgsql AS $$
	DECLARE
		answer text;
	BEGIN
		IF random() < 0.3 THEN
			answer := queen.cancel('load', k);
		ELSE
			SELECT s.verdict INTO answer FROM queen.schedule('load', k, to_jsonb(number), delay => make_interval(secs => random() * 1.5 - 0.3), partition => 'p' || number % 5) s;
		END IF;
		IF answer IN ('cancelled', 'rescheduled') THEN
			UPDATE plan SET gone = true WHERE n = (SELECT max(n) FROM plan WHERE key = k);
		END IF;
		IF answer IN ('scheduled', 'rescheduled') THEN
			INSERT INTO plan (key, message, gone) VALUES (k, number, false);
		END IF;
		IF random() < 0.1 THEN
			RAISE EXCEPTION 'rolled back';
		END IF;
	END $$;
	CREATE FUNCTION act(k text) RETURNS void LANGUAGE plpgsql AS $$
	BEGIN
		PERFORM act(k, nextval('numbers'));
	EXCEPTION WHEN raise_exception THEN NULL;
	END $$});
wait_for_pulse($node);

# ---- in time, to a consumer that waits; the clocks are stopped, so nobody polls ----

stop_clock();
$sql->("SELECT queen.create_queue('existing'), queen.create_queue('sentinel')");
foreach my $queue ('existing', 'new')
{
	let_pulse_pass($node);
	$holder->query_until(qr/waits/, "\\echo waits\nSELECT message FROM queen.pop('$queue', wait => '1 h', auto_ack => true);\n");
	wait_for_sql($node, q{SELECT count(*) = 1 FROM pg_stat_activity WHERE query LIKE 'SELECT message%' AND wait_event_type = 'Extension'}, 'the consumer');
	my $due = $sql->("SELECT d FROM (SELECT clock_timestamp() + interval '2 s') t (d), queen.schedule('$queue', 'k', '7', deliver_at => d)");
	wait_for_alarm($node, $due);
	advance_to($node, $due, -0.1);
	let_pulse_pass($node);
	is($sql->("SELECT queen.count_timers('$queue')"), '1', "$queue queue: a timer does not come too soon");
	advance_to($node, $due, 0.1);
	is($holder->query_safe(''), '7', "$queue queue: it reaches the consumer when it is due");
}

# ---- what is far away wakes nobody ----

wakes_nobody(q{SELECT queen.schedule('far', 'k' || random(), '1', delay => '1 day')}, 'timers that are due tomorrow');
is($sql->("SELECT queen.count_timers('far')"), '200', 'they wait');
$sql->("SELECT queen.cancel_prefix('far', 'k')");
# … nor is what was rolled back fired, a savepoint's or a transaction's
$sql->(q{BEGIN; SAVEPOINT s; SELECT queen.schedule('rolled back', 'a', '1', delay => '0'); ROLLBACK TO s; COMMIT; BEGIN; SELECT queen.schedule('rolled back', 'b', '1', delay => '0'); ROLLBACK});
let_pulse_pass($node);
is($sql->("SELECT count(*) FROM queen.describe_queues() WHERE queue = 'rolled back'"), '0', 'what was rolled back is nowhere');

# ---- a nearer time wakes the pulse; a timer that somebody held is fired when it is released ----

wait_for_alarm($node, $sql->("SELECT d FROM (SELECT clock_timestamp() + interval '3 s') t (d), queen.schedule('near', 'later', '1', deliver_at => d)"));
$sql->("SELECT queen.schedule('near', 'sooner', '1', delay => '0')");
wait_for_sql($node, q{SELECT queen.count_timers('near') = 1}, 'the nearer one');
is($sql->("SELECT queen.cancel('near', 'later')"), 'cancelled', 'a nearer time wakes the pulse');

$sql->("SELECT queen.schedule('held', 'k', '1', delay => '1 s')");
$holder->query_safe("BEGIN; SELECT queen.cancel('held', 'k')");
advance_clock(2);
let_pulse_pass($node);
# (its queue is there by now: the fire makes it before it finds that somebody has the timer)
is($sql->("SELECT count(*) FROM queen.peek('held')"), '0', 'what is being cancelled is not fired');
$holder->query_safe('ROLLBACK');
$fires->('held', 'until that is rolled back');

# … also by somebody who fires by hand and thinks better of it: what he had was passed by
set_timers($node, 'off');
# (its queue is there: what is seen is the timer, not a birth that is undone)
$sql->("SELECT queen.create_queue('by hand'), queen.schedule('by hand', 'k', '1', delay => '0')");
is($holder->query_safe('BEGIN; SELECT queen.fire_timers()'), '1', 'a session fires a timer');
set_timers($node, 'on');
let_pulse_pass($node);
$holder->query_safe('ROLLBACK');
$fires->('by hand', 'and its rollback wakes the pulse');

# ---- off is off: nobody need wake the pulse ----

set_timers($node, 'off');
wakes_nobody(q{SELECT queen.schedule('off', 'k' || random(), '1', delay => '0')}, 'timers while nothing is fired');
$sql->("SELECT queen.cancel_prefix('off', 'k')");
set_timers($node, 'on');

# ---- a row that came another way (a restore, logical apply): nobody told, and it is below what has been fired ----

$sql->(q{SELECT queen.schedule('untold', 'model', '"untold"', delay => '1 day')});
# the first pass scans from the bottom; the second does not, so the pulse must look again in five seconds
advance_clock(3600, 'monotonic');
let_pulse_pass($node) for 1 .. 2;
$sql->(q{INSERT INTO queen.log_timers (tenant, queue, timer_key, partition, deliver_at, message_id, message, attempts, created_at, updated_at)
	SELECT tenant, queue, 'copy', partition, now() - interval '2 hours', gen_random_uuid(), message, attempts, created_at, updated_at FROM queen.log_timers WHERE queue = 'untold'});
advance_clock(6);
wake_pulse($node);
wait_for_sql($node, q{SELECT queen.count_timers('untold') = 1}, 'the one that nobody told of');
is($sql->(q{SELECT queen.cancel('untold', 'model')}), 'cancelled', 'a timer that nobody told of is found by a scan from the bottom');

# ---- who holds a queue keeps its own timers, not others' ----

# A user has made the queue that the fire needs, and then wants its timers: the fire has nothing in its hands while it
# waits. That wait does not time out while the clock is stopped.
$holder->query_safe("BEGIN; SELECT queen.create_queue('born')");
$sql->("SELECT count(queen.schedule('born', 'k' || n, '1', delay => '0')) FROM generate_series(1, 40) n");
wait_for_sql($node, q{SELECT wait_event_type = 'Lock' FROM pg_stat_activity WHERE backend_type = 'queen pulse'}, 'the pulse to wait for the queue');
is($holder->query_safe("SELECT DISTINCT queen.cancel('born', 'k' || n) FROM generate_series(1, 40) n"), 'cancelled', 'who has made a queue can cancel its timers');
$holder->query_safe('COMMIT');

# Now waits for locks time out, but a locked queue is not retried. Each attempt at it uses a transaction id.
resume_clock('wall');
my $xids = sub { my $first = $sql->('SELECT pg_current_xact_id()'); $_[0]->(); return $sql->('SELECT pg_current_xact_id()') - $first };
my $passes = sub { let_pulse_pass($node) for 1 .. 3 };
my $schedule_free = "SELECT count(queen.schedule('free', 'k' || n, '1', delay => '-1 hour')) FROM generate_series(1, 40) n";
$sql->("SELECT queen.create_queue('stuck'), queen.create_queue('free')");
let_pulse_pass($node);
my $usual = $xids->($passes);
$holder->query_safe("BEGIN; SELECT queen.drop_queue('stuck')");
my $lost = $xids->(sub {
	$sql->("BEGIN; SELECT count(queen.schedule('stuck', 'k' || n, '1', delay => '-1 hour', partition => 'p' || n)) FROM generate_series(1, 300) n; $schedule_free; COMMIT");
	$fires->('free', 'a queue that somebody is dropping keeps nobody else');
});
cmp_ok($lost, '<=', 20, 'its 300 partitions are not tried one by one');
is($xids->($passes), $usual, 'and later steps skip it');
is($sql->(q{SELECT count(*) || ' ' || max(attempts) || ' ' || count(retry_at) FROM queen.list_timers('stuck', max_rows => 1000)}), '300 0 0', 'its own wait, and nothing is written');
like(slurp_file($node->logfile), qr/timers of queue "stuck" are waiting for a lock/, 'the log says so');
$holder->query_safe('ROLLBACK');
resume_clock();
$gone->('stuck', 'those of the stuck queue');
is($sql->(q{SELECT sum(n) FROM generate_series(1, 300) p, LATERAL (SELECT count(*) AS n FROM queen.peek('stuck', 'p' || p)) s}), '300', 'and come when it is let go');

# … fifty queues that somebody is making, and fifty that he purges, do not keep others, nor those that were due with them
$sql->("SELECT count(queen.create_queue('purged' || n)), count(queen.create_queue('innocent' || n)) FROM generate_series(1, 50) n");
$holder->query_safe("BEGIN; SELECT count(queen.create_queue('made' || n)), count(queen.purge_queue('purged' || n)) FROM generate_series(1, 50) n");
$sql->(q{SELECT count(queen.schedule(q || n, 'k', '1', deliver_at => now())) FROM generate_series(1, 50) n, unnest('{made,purged,innocent}'::text[]) q});
wait_for_sql($node, q{SELECT sum(queen.count_timers('innocent' || n)) = 0 FROM generate_series(1, 50) n}, 'the innocent');
pass('a hundred locked queues do not keep the timers that were due with theirs');
$sql->($schedule_free);
$fires->('free', 'nor later ones');
$holder->query_safe('ROLLBACK');
$holder->quit;
# skip the delay before they are retried
advance_clock(8);
wake_pulse($node);
wait_for_sql($node, q{SELECT sum(queen.count_timers(q || n)) = 0 FROM generate_series(1, 50) n, unnest('{made,purged}'::text[]) q}, 'all of them, when it is over');

# ---- fair: one behind many ----

set_timers($node, 'off', 'queen.timer_batch = 100');
$sql->("SELECT count(queen.schedule('many', 'k' || n, '1', delay => '-1 hour')) FROM generate_series(1, 2000) n; SELECT queen.schedule('one', 'k', '1', delay => '-1 s'); SELECT queen.create_queue('many'), queen.create_queue('one')");
# a reload makes the pulse run its task
set_timers($node, 'off');
is($sql->("SELECT queen.count_timers('one') + queen.count_timers('many')"), '2001', 'queen.timers = off keeps all');
set_timers($node, 'on');
$gone->($_, 'the backlog') foreach 'many', 'one';
cmp_ok($sql->(q{SELECT count(*) FROM queen.peek('many', max_messages => 100000) WHERE enqueued_at < (SELECT enqueued_at FROM queen.peek('one'))}), '<=', 300, 'one that is a second late comes in the first batches');
is($sql->(q{SELECT count(DISTINCT message_id) || ' ' || count(*) FROM queen.peek('many', max_messages => 100000)}), '2000 2000', 'and all come once');
is($sql->('SELECT * FROM queen.verify()'), '', 'the tables agree');

# ---- one transaction carries some megabytes ----

set_timers($node, 'off', 'queen.timer_batch = DEFAULT');
$sql->(q{SELECT count(queen.schedule('large', 'k' || n, jsonb_build_object('filler', repeat('x', 2000000)), delay => '-1 s')) FROM generate_series(1, 12) n});
set_timers($node, 'on');
$gone->('large', 'large ones');
is($sql->(q{SELECT count(DISTINCT s.xmin::text) || ' ' || sum(s.end_offset - s.base_offset + 1) FROM queen.log_segments s JOIN queen.log_partitions USING (partition_id) JOIN queen.queues q USING (log_id) WHERE q.name = 'large'}),
	'3 12', 'twelve timers of two megabytes are three transactions');

# ---- what a user was allowed to schedule is pushed, whatever the limits of sessions are ----

set_timers($node, 'off', 'queen.push_buffer_size = 64', "temp_file_limit = '1MB'");
$sql->(q{SELECT queen.schedule('spilled', 'large', jsonb_build_object('filler', repeat('x', 3000000)), delay => '-1 s')});
set_timers($node, 'on');
$fires->('spilled', 'a message that does not fit into memory or a file is pushed');

# ---- what is overdue by too much goes, with a word in the log ----

set_timers($node, 'off', 'queen.push_buffer_size = DEFAULT', 'temp_file_limit = DEFAULT', "queen.overdue_limit = '1 h'");
my $log_at = -s $node->logfile;
$sql->(q{SELECT queen.schedule('overdue', 'old', '"old"', delay => '-2 hours'), queen.schedule('overdue', 'new', '"new"', delay => '-1 s')});
set_timers($node, 'on');
$gone->('overdue', 'both are gone');
is($sql->(q{SELECT message FROM queen.peek('overdue')}), '"new"', 'one was pushed');
like(substr(slurp_file($node->logfile), $log_at), qr/dropped timer "old" of queue "overdue", which was due at /, 'the other one is in the log');
set_timers($node, 'off', 'queen.overdue_limit = 0');

# ---- what became of them ----

my $counts = sub { return $sql->("SELECT concat_ws(' ', pending, due, backing_off, fired, failed, dead, dropped) FROM queen.pg_stat_queen_timers WHERE queue = '$_[0]'") };
is($counts->('overdue'), '0 0 0 1 0 0 1', 'one was fired, one was dropped');
is($counts->('many'), '0 0 0 2000 0 0 0', 'all of the many were fired');
is($sql->("SELECT late_p50 BETWEEN 3600000 AND late_p99 AND late_p99 <= late_max AND late_max < 7200000 FROM queen.pg_stat_queen_timers WHERE queue = 'many'"), 't', 'an hour late');
is($sql->("SELECT fired || ' ' || (failed = 0) FROM queen.pg_stat_queen_timers WHERE queue = 'stuck'"), '300 true', 'a lock is no failure');
$sql->("SELECT queen.schedule('counted', 'now', '1', delay => '-1 s'), queen.schedule('counted', 'later', '1', delay => '1 hour')");
$sql->('BEGIN; SELECT queen.fire_timers(); ROLLBACK');
is($counts->('counted'), '2 1 0', 'a fire that was rolled back counts for nothing');
$sql->('SELECT queen.fire_timers()');
is($counts->('counted'), '1 0 0 1 0 0 0', 'by hand counts, too');
$sql->('SELECT queen.reset_timer_stats()');
is($counts->('counted') . $counts->('many'), '1 0 0', 'and is forgotten when that is wanted');
$sql->("SELECT queen.cancel('counted', 'later')");

# ---- a copy that is not to fire, and is to ----

$sql->(q{SELECT queen.schedule('copied', 'k', '"copied"', delay => '0')});
my $dump = $node->basedir . '/dump';
$node->command_ok([ 'pg_dump', '-Fc', '-h', $node->host, '-p', $node->port, '-f', $dump, 'postgres' ], 'a dump');
$sql->('CREATE DATABASE copy');
$node->command_ok([ 'pg_restore', '-h', $node->host, '-p', $node->port, '-d', 'copy', '--exit-on-error', $dump ], 'restored with queen.timers = off');
wait_for_pulse($node, 'copy');
set_timers($node, 'off');
is($node->safe_psql('copy', "SELECT queen.count_timers('copied')"), '1', 'nothing fires there');
set_timers($node, 'on');
$node->poll_query_until('copy', "SELECT queen.count_timers('copied') = 0") or die 'the copy does not fire';
is($node->safe_psql('copy', "SELECT message FROM queen.peek('copied')"), '"copied"', 'until it is on');
$sql->('DROP DATABASE copy');

# ---- a standby fires when it is promoted ----

$node->backup('standby');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'standby', has_streaming => 1);
with_clock(sub { $standby->start });
set_timers($node, 'off');
$sql->(q{SELECT queen.schedule('promoted', 'k', '"promoted"', delay => '0')});
$node->wait_for_catchup($standby);
is($standby->safe_psql('postgres', "SELECT timer_key FROM queen.list_timers('promoted')"), 'k', 'a standby shows timers');
$standby->promote;
wait_for_sql($standby, "SELECT queen.count_timers('promoted') = 0", 'the standby to fire');
is($standby->safe_psql('postgres', "SELECT message FROM queen.peek('promoted')"), '"promoted"', 'and fires once it is promoted');
check_log($standby);
$standby->stop;

# ---- exactly once, whatever is killed ----

sub crash
{
	my ($victim) = @_;

	with_clock(sub { kill_and_revive($node, $victim) });
	wait_for_pulse($node);
}

# A crash resets these counts.
my $has_fired = sub { my ($queue, $n) = @_; wait_for_sql($node, "SELECT fired >= $n FROM queen.pg_stat_queen_timers WHERE queue = '$queue'", "$n timers of $queue") };

set_timers($node, 'on');
foreach my $victim ('queen pulse', 'pgbench', 'server')
{
	my $load = load($node, "-c 4 -T $PostgreSQL::Test::Utils::timeout_default -M prepared", act => "\\set k random(1, 500)\nSELECT act('k' || :k)\n");

	$has_fired->('load', 300);
	crash($victim eq 'server' ? 0 : $sql->("SELECT min(pid) FROM pg_stat_activity WHERE '$victim' IN (backend_type, application_name)"));
	$load->{h}->kill_kill;
}
$gone->('load', 'all timers of the load');

# In the middle of a backlog, in small steps: whoever is killed is in one of them. Each time all of it is a timer or a message, and none is both.
my ($backlog, $left) = (0, 0);

set_timers($node, 'off', 'queen.timer_batch = 2');
foreach my $victim ('pulse', 'server', 'pulse')
{
	# if the pulse was done before the kill, try again
	wait_until(sub {
		my $pulse = pulse_pid($node);
		my $more = 6000 - $left;

		$sql->("SELECT count(queen.schedule('backlog', 'k' || n, to_jsonb(n), delay => '-1 s', partition => 'p' || n % 3)) FROM generate_series($backlog + 1, $backlog + $more) n;
			ALTER SYSTEM SET queen.timers = on");
		$backlog += $more;
		# only this pulse sees the setting, so that nothing fires after the crash
		kill 'HUP', $pulse;
		$has_fired->('backlog', 10);
		# the pulse commits asynchronously: flush what it has done so far
		$sql->("ALTER SYSTEM SET queen.timers = off; SELECT pg_logical_emit_message(true, 'flush', '')");
		crash($victim eq 'pulse' ? $pulse : 0);
		($left, my ($came, $distinct)) = split / /, $sql->(q{
			SELECT concat_ws(' ', (SELECT count(*) FROM queen.list_timers('backlog', max_rows => 100000)), count(*), count(DISTINCT message_id))
			FROM (SELECT message_id FROM generate_series(0, 2) p, queen.peek('backlog', 'p' || p, max_messages => 100000)
				UNION ALL SELECT message_id FROM queen.list_timers('backlog', max_rows => 100000)) m});
		is("$came $distinct", "$backlog $backlog", "$victim killed with $left timers left: each is a timer or a message");
		return $left > 0 && $left < 6000;
	}, 'a kill in the middle of the backlog');
}
set_timers($node, 'on', 'queen.timer_batch = DEFAULT');
$gone->('backlog', 'the rest of the backlog');
is($sql->(q{SELECT count(DISTINCT m.message) || ' ' || count(*) FROM generate_series(0, 2) p, queen.peek('backlog', 'p' || p, max_messages => 100000) m}), "$backlog $backlog", 'all of it came once');

$sql->(q{CREATE TABLE arrived AS SELECT m.message::bigint AS message, m.message_id FROM generate_series(0, 4) p, queen.peek('load', 'p' || p, max_messages => 100000) m});
cmp_ok($sql->('SELECT count(*) FROM arrived'), '>', 500, 'a load that is one');
is($sql->('SELECT count(*) - count(DISTINCT message) FROM arrived'), '0', 'no message came twice');
is($sql->('SELECT count(*) FROM plan WHERE NOT gone AND message NOT IN (SELECT message FROM arrived)'), '0', 'none is missing');
is($sql->('SELECT count(*) FROM arrived WHERE message NOT IN (SELECT message FROM plan WHERE NOT gone)'), '0', 'none came that was cancelled or replaced');
is($sql->('SELECT * FROM queen.verify()'), '', 'the tables agree');
check_partitions($node);
check_log($node);
$node->stop;
done_testing();
