# Recurring timers by the pulse: in time, each occurrence once whatever is killed, one message for what was missed, and on from where a dump has
# stopped.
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

my $node = with_clock(sub { new_node('cron', settings => clock_settings() . "restart_after_crash = on\nqueen.max_workers = 8\nqueen.flush_timeout = 0\n") });
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
# so that what is read by several snapshots is one state
my $stop_firing = sub { set_timers($node, 'off') };

# Every message says when it was due and when the next one is: is the next one due then, and the rule where the last one says? first: when the rule's
# first one was due.
my $functions = q{
	CREATE TABLE rules (queue text, timer_key text, first_at timestamptz);
	CREATE FUNCTION occurrences(of_queue text) RETURNS TABLE (timer_key text, at timestamptz, next timestamptz, pushed_at timestamptz, n bigint) LANGUAGE sql AS $$
		SELECT h ->> 'timer_key', (h ->> 'at')::timestamptz, (h ->> 'next')::timestamptz, m.enqueued_at, row_number() OVER (PARTITION BY h ->> 'timer_key' ORDER BY m.msg_offset)
		FROM queen.describe_queues() q, queen.peek(of_queue, max_messages => 100000) m, LATERAL (SELECT m.headers -> 'queen_cron') s (h) WHERE q.queue = of_queue AND h IS NOT NULL
	$$;
	CREATE FUNCTION breaks(of_queue text) RETURNS TABLE (timer_key text, n bigint, problem text) LANGUAGE sql AS $$
		SELECT timer_key, n, problem FROM (
			SELECT o.timer_key, o.n,
				CASE
					WHEN o.n = 1 AND o.at <> r.first_at THEN format('the first is of %s, and was to be of %s', o.at, r.first_at)
					WHEN o.at <> lag(o.next) OVER w THEN format('is of %s, and the one before has told %s', o.at, lag(o.next) OVER w)
					WHEN o.next <> coalesce(lead(o.at) OVER w, c.next_at) THEN format('has told %s, and what waits is of %s', o.next, c.next_at)
					WHEN c.next_at IS NULL OR c.message_id IS NULL THEN 'nothing waits'
				END AS problem
			FROM rules r LEFT JOIN occurrences(of_queue) o USING (timer_key) LEFT JOIN queen.list_cron_rules(of_queue) c USING (timer_key) WHERE r.queue = of_queue WINDOW w AS (PARTITION BY o.timer_key ORDER BY o.n)) s
		WHERE problem IS NOT NULL
	$$};
my $start = sub { my ($queue, $key, $cron) = @_; return "INSERT INTO rules SELECT '$queue', '$key', s.next_at FROM queen.declare_cron('$queue', '$key', '$cron', '1') s" };
$sql->($functions);
wait_for_pulse($node);

# ---- in time; the clocks are stopped, so the pulse does not poll ----

stop_clock();
let_pulse_pass($node);
$sql->($start->('idle', 'k', '@every 1s'));
foreach my $n (1 .. 5)
{
	my $due = $sql->(q{SELECT next_at FROM queen.list_cron_rules('idle')});

	wait_for_alarm($node, $due);
	advance_to($node, $due, 0.08);
	wake_pulse($node);
	wait_for_sql($node, "SELECT count(*) = $n FROM occurrences('idle')", "occurrence $n");
}
pass('the pulse wakes for each occurrence');
$stop_firing->();
is($sql->(q{SELECT * FROM breaks('idle')}), '', 'each occurrence is there once, in its order');
is($sql->(q{SELECT count(*) FROM occurrences('idle') WHERE next - at <> interval '1 s'}), '0', 'none is passed over');
cmp_ok($sql->(q{SELECT min(extract(epoch FROM pushed_at - at)) FROM occurrences('idle')}), '>=', 0, 'and never too soon');
is($sql->(q{SELECT count(*) FROM queen.verify()}), '0', 'the tables agree');
$sql->(q{SELECT queen.unschedule_cron('idle', 'k')});
resume_clock();

# ---- a time when nothing fires: one message for all that was missed, also over a restart ----

set_timers($node, 'on');
$sql->($start->('missed', 'k', '@every 1h'));
$node->stop;
advance_clock(4 * 3600);
with_clock(sub { $node->start });
wait_for_sql($node, q{SELECT count(*) > 0 FROM occurrences('missed')}, 'one after the restart');
advance_clock(3600);
let_pulse_pass($node);
wait_for_sql($node, q{SELECT count(*) > 1 FROM occurrences('missed')}, 'the next one');
$stop_firing->();
is($sql->(q{SELECT * FROM breaks('missed')}), '', 'each occurrence is there once');
is($sql->(q{SELECT string_agg((next - at)::text, ' ' ORDER BY n) FROM occurrences('missed')}), '04:00:00 01:00:00', 'one message stands for those that were missed, and tells the next one');
$sql->(q{SELECT queen.unschedule_cron('missed', 'k')});

# ---- overdue by more than is wanted: dropped, with a word in the log, and the rule goes on ----

$sql->($start->('overdue', 'k', '@every 1h'));
$sql->(q{UPDATE queen.log_timers SET deliver_at = deliver_at - interval '62 min' WHERE queue = 'overdue'; UPDATE queen.log_timer_rules SET next_at = next_at - interval '62 min', anchor_at = anchor_at - interval '62 min' WHERE queue = 'overdue'});
my $log_at = -s $node->logfile;
$sql->(q{SELECT queen.create_queue('late', 'work', '{"dedup_until": "window", "dedup_window": "1 day"}')});
my $late = $sql->(q{SELECT queen.enqueue('late', '1', dedup_key => 'k', delay => '1 h')});
$sql->(q{UPDATE queen.log_timers SET deliver_at = deliver_at - interval '2 h' WHERE queue = 'late'});
set_timers($node, 'on', "queen.overdue_limit = '1 min'");
wait_for_sql($node, q{SELECT queen.count_timers('late') = 0}, 'the overdue job goes');
isnt($sql->(q{SELECT queen.enqueue('late', '2', dedup_key => 'k')}), $late, 'a job that was dropped as overdue frees its dedup_key');
wait_for_sql($node, q{SELECT next_at > now() FROM queen.list_cron_rules('overdue')}, 'the next one');
$stop_firing->();
is($sql->(q{SELECT count(*) FROM occurrences('overdue')}), '0', 'it was not pushed');
is($sql->(q{SELECT last_at IS NULL AND next_at < now() + interval '1 hour' AND message_id IS NOT NULL FROM queen.list_cron_rules('overdue')}), 't', 'the next one waits');
like(substr(slurp_file($node->logfile), $log_at), qr/dropped a message of cron rule "k" of queue "overdue", which was due at /, 'the log tells of it');
is($sql->(q{SELECT concat_ws(' ', pending, due, fired, failed, dropped) FROM queen.pg_stat_queen_timers WHERE queue = 'overdue'}), '1 0 0 0 1', 'and it is counted');
set_timers($node, 'on', 'queen.overdue_limit = 0');
$sql->(q{SELECT queen.drop_queue('overdue')});

# ---- under load, whatever is killed ----

$sql->("SELECT queen.create_queue('load')");
$sql->(join(';', map { $start->('load', "r$_", '@every 1s') } 1 .. 30));
my $now = sub { return $sql->('SELECT clock_timestamp()') };
my $all_go_on = sub {
	my ($database, $since) = @_;

	$node->poll_query_until($database, "SELECT count(DISTINCT timer_key) = 30 FROM occurrences('load') WHERE pushed_at > '$since'") or die "$database does not go on";
};
foreach my $victim ('queen pulse', 'pgbench', 'server')
{
	my $since = $now->();
	# who says the same rule again puts nothing off
	my $load = load($node, "-c 3 -T $PostgreSQL::Test::Utils::timeout_default -M prepared", push => "SELECT queen.push('load', '1', 'pushes')\n",
		same => "\\set k random(1, 30)\nSELECT queen.declare_cron('load', 'r' || :k::int, '\@every 1s', to_jsonb(:k::int))\n");

	wait_until(sub {
		advance_clock(1);
		return $sql->("SELECT count(*) >= 150 AND (SELECT count(*) >= 100 FROM queen.peek('load', 'pushes', max_messages => 100000) WHERE enqueued_at > '$since')
			FROM occurrences('load') WHERE pushed_at > '$since'") eq 't';
	}, 'occurrences beside the load');
	my $pid = $victim eq 'server' ? 0 : $sql->("SELECT min(pid) FROM pg_stat_activity WHERE '$victim' IN (backend_type, application_name)");
	# all rules are due when the kill comes
	advance_clock(1);
	with_clock(sub { kill_and_revive($node, $pid) });
	$load->{h}->kill_kill;
}
$all_go_on->('postgres', $now->());
$stop_firing->();
cmp_ok($sql->(q{SELECT count(*) FROM queen.list_cron_rules('load') WHERE message <> '1'}), '>', 20, 'the load has declared the rules again');
is($sql->(q{SELECT * FROM breaks('load') LIMIT 5}), '', 'no occurrence is lost, and none comes twice');
is($sql->(q{SELECT count(*) FROM (SELECT FROM occurrences('load') GROUP BY timer_key, at HAVING count(*) > 1) s}), '0', 'none at all');
is($sql->(q{SELECT count(*) FROM queen.verify()}), '0', 'the tables agree');
check_partitions($node);

# ---- a dump goes on where it stopped ----

$sql->(q{SELECT queen.schedule('plain', 'k', '"plain"', delay => '0')});
$sql->(q{SELECT queen.declare_cron('by the clock', 'k', '0 0 29 2 *', '1', 'Europe/Berlin')});
my $state = q{SELECT r, t.message_id, t.visible_at FROM queen.log_timer_rules r FULL JOIN queen.log_timers t ON t.queue = r.queue AND t.timer_key = E'\x01' || r.timer_key ORDER BY t.queue, t.timer_key};
my $dump = $node->backup_dir . '/dump';
mkdir $node->backup_dir;
$node->command_ok([ 'pg_dump', '-Fc', '-h', $node->host, '-p', $node->port, '-f', $dump, 'postgres' ], 'a dump');
my $dumped = $sql->($state);
$sql->('CREATE DATABASE copy');
$node->command_ok([ 'pg_restore', '-h', $node->host, '-p', $node->port, '-d', 'copy', '--exit-on-error', $dump ], 'restored while queen.timers is off');
wait_for_pulse($node, 'copy');
# a reload makes each pulse run its task
$stop_firing->();
is($node->safe_psql('copy', $state), $dumped, 'rules and timers are what they were, and nothing fires');
is($node->safe_psql('copy', q{SELECT count(*) FROM queen.verify()}), '0', 'the tables of the copy agree');
my $restored = $now->();
set_timers($node, 'on');
foreach my $database ('copy', 'postgres')
{
	$all_go_on->($database, $restored);
	$node->poll_query_until($database, q{SELECT queen.count_timers('plain') = 0}) or die "$database does not fire its timer";
}
$stop_firing->();
foreach my $database ('copy', 'postgres')
{
	is($node->safe_psql($database, q{SELECT * FROM breaks('load') LIMIT 5}), '', "$database goes on where it stopped");
	is($node->safe_psql($database, q{SELECT message FROM queen.peek('plain')}), '"plain"', 'with its timers');
	is($node->safe_psql($database, q{SELECT count(*) FROM queen.verify()}), '0', 'and its tables agree');
}
check_log($node, qr/terminated by signal 9/);
$node->stop;
done_testing();
