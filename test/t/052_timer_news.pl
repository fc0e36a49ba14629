# Timers and savepoints: what a rolled back one had held is fired at once, and what it had fired does not count. And what many timers cost a call.
# tier: more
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

my $node = with_clock(sub { new_node('timer_news', settings => clock_settings()) });
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my ($user, $gate) = map { background($node) } 1 .. 2;
$_->set_query_timer_restart foreach $user, $gate;
wait_for_pulse($node);
# from here on the pulse runs only when it is told to
stop_clock();

# ---- a cancel that is undone, while the transaction around it goes on ----

# Savepoints, each with a timer of its own: those that are far away are nobody's news.
my $nested = sub { my ($from, $to) = @_; return join('', map { "SAVEPOINT s$_; SELECT queen.schedule('far', 's$_', '1', delay => '1 day'); " } $from .. $to) };
my @undone = (
	[ 'a savepoint', "SAVEPOINT s; SELECT queen.cancel('QUEUE', 'k')", 'ROLLBACK TO s' ],
	[ 'one inside of it, released', "SAVEPOINT s; SAVEPOINT t; SELECT queen.cancel('QUEUE', 'k'); RELEASE t", 'ROLLBACK TO s' ],
	[ 'one beside it, rolled back', "SAVEPOINT s; SELECT queen.cancel('QUEUE', 'k'); SAVEPOINT t; SELECT queen.schedule('far', 't', '1', delay => '1 day'); ROLLBACK TO t", 'ROLLBACK TO s' ],
	[ 'a block of PL/pgSQL', "DO \$\$ BEGIN PERFORM queen.cancel('QUEUE', 'k'), pg_advisory_xact_lock(1); RAISE 'undone'; EXCEPTION WHEN raise_exception THEN NULL; END \$\$", '' ],
	[ 'deeply nested ones', $nested->(1, 80) . "SELECT queen.cancel('QUEUE', 'k'); " . $nested->(81, 90), 'ROLLBACK TO s80' ],
	[ 'a prefix', "SAVEPOINT s; SELECT queen.cancel_prefix('QUEUE', 'k')", 'ROLLBACK TO s' ],
	[ 'another time', "SAVEPOINT s; SELECT queen.schedule('QUEUE', 'k', '1', delay => '1 day')", 'ROLLBACK TO s' ]);
foreach my $i (0 .. $#undone)
{
	my ($what, $hold, $undo) = map { s/QUEUE/undone $i/r } @{ $undone[$i] };

	$sql->("SELECT queen.create_queue('undone $i'), queen.schedule('undone $i', 'k', '1', delay => '1 s')");
	if ($undo eq '')
	{
		# the statement undoes its own work once it gets the lock
		$gate->query_safe('SELECT pg_advisory_lock(1)');
		$user->query_until(qr/sent/, "\\echo sent\nBEGIN; $hold;\n");
		wait_for_sql($node, q{SELECT count(*) = 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted}, $what);
	}
	else
	{
		$user->query_safe("BEGIN; $hold");
	}
	advance_clock(2);
	let_pulse_pass($node);
	is($sql->("SELECT count(*) FROM queen.peek('undone $i')"), '0', "skipped while it is held: $what");
	$gate->query_safe('SELECT pg_advisory_unlock_all()');
	$user->query_safe($undo);
	wait_for_sql($node, "SELECT count(*) = 1 FROM queen.peek('undone $i')", $what);
	pass("fired while the transaction goes on: $what");
	$user->query_safe('ROLLBACK');
}
$gate->quit;

# what the transaction still holds wakes nobody, however many savepoints come and go
$sql->(q{SELECT queen.schedule('undone 0', 'held', '1', delay => '1 s')});
$user->query_safe(q{BEGIN; SELECT queen.cancel('undone 0', 'held')});
advance_clock(2);
let_pulse_pass($node);
wake_pulse($node);
my ($fires_before, $wakes_before) = pulse_runs($node);
$user->query_safe(q{DO $$ BEGIN FOR n IN 1 .. 500 LOOP BEGIN PERFORM queen.schedule('far', 'k', '1', delay => '1 day'); RAISE 'undone'; EXCEPTION WHEN raise_exception THEN NULL; END; END LOOP; END $$});
wake_pulse($node);
my ($fires, $wakes) = pulse_runs($node);
is($fires - $fires_before, 0, 'the pulse does not look for what is held, or is far away');
cmp_ok($wakes - $wakes_before, '<=', 10, 'and is not woken for it');
$user->query_safe('COMMIT');
resume_clock();

# ---- counts ----

my $counts = sub { return $sql->(q{SELECT concat_ws(' ', pending, fired) FROM queen.pg_stat_queen_timers WHERE queue = 'counted'}) };
set_timers($node, 'off');
$sql->(q{SELECT queen.schedule('counted', 'k' || n, '1', delay => '-1 s') FROM generate_series(1, 2) n});
$sql->('BEGIN; SAVEPOINT s; SELECT queen.fire_timers(1); ROLLBACK TO s; COMMIT');
is($counts->(), '2', 'a fire that a savepoint has undone does not count');
$sql->('BEGIN; SAVEPOINT s; SELECT queen.fire_timers(1); SAVEPOINT t; SELECT queen.fire_timers(1); ROLLBACK TO t; RELEASE s; COMMIT');
is($counts->(), '1 1', 'and one before it does');
$sql->('BEGIN; SAVEPOINT s; SAVEPOINT t; SELECT queen.fire_timers(1); RELEASE t; ROLLBACK TO s; COMMIT');
is($counts->(), '1 1', 'also not one of a savepoint inside of it');
# what one database forgets is counted in the other
$sql->('CREATE DATABASE other');
$node->safe_psql('other', q{CREATE EXTENSION queen; SELECT queen.schedule('counted', 'k', '1', delay => '-1 s'); SELECT queen.fire_timers()});
my $counted = q{SELECT fired, since FROM queen.pg_stat_queen_timers WHERE queue = 'counted'};
my $there = $node->safe_psql('other', $counted);
my $here = $sql->($counted);
my $reset_at = $sql->('SELECT now() FROM (SELECT queen.reset_timer_stats(), queen.fire_timers()) s');
is($node->safe_psql('other', $counted), $there, 'a reset is of one database');
like($there, qr/^1\|\d/, 'which counts since then');
isnt($sql->($counted), $here, 'the other one begins anew');
is($sql->("SELECT fired || ' ' || (since BETWEEN '$reset_at' AND now()) FROM queen.pg_stat_queen_timers WHERE queue = 'counted'"), '1 true', 'with its next timer');

# ---- a call that takes many timers back needs no memory for each ----

$user->query_safe(q{CREATE FUNCTION peak() RETURNS bigint LANGUAGE sql AS $$ SELECT substring(pg_read_file('/proc/self/status') FROM 'VmPeak:\s+(\d+)')::bigint $$});
my $fill = q{(SELECT to_jsonb(repeat('x', 1600))) s (message)};
$sql->("SELECT count(queen.schedule(q, 'k' || n, message, delay => '1 day')) FROM generate_series(1, 5000) n, unnest('{prefix,dropped}'::text[]) q, $fill");
$sql->("SELECT count(queen.declare_cron('rules', 'k' || n, '\@hourly', message)) FROM generate_series(1, 5000) n, $fill");
foreach my $call ("queen.cancel_prefix('prefix', 'k')", "queen.drop_queue('dropped')", "queen.drop_queue('rules')")
{
	my $caller = background($node);
	# what a call needs once
	$caller->query_safe("SELECT queen.cancel_prefix('none', 'k'), queen.drop_queue('none')");
	my $peak = $caller->query_safe('SELECT peak()');
	if ($call =~ /dropped/)
	{
		# a drop looks again at each that somebody has moved while it waited
		$user->query_safe("BEGIN; SELECT count(queen.schedule('dropped', 'k' || n, message, delay => '2 days')) FROM generate_series(1, 5000) n, $fill");
		$caller->query_until(qr/waits/, "\\echo waits\nSELECT $call \\g /dev/null\n");
		wait_for_sql($node, q{SELECT count(*) = 1 FROM pg_locks WHERE locktype = 'transactionid' AND NOT granted}, 'the drop');
		$user->query_safe('COMMIT');
	}
	else
	{
		$caller->query_safe("SELECT $call");
	}
	cmp_ok($caller->query_safe('SELECT peak()') - $peak, '<', 2048, "kB for $call");
	$caller->quit;
}
is($sql->('SELECT count(*) FROM queen.log_timers t FULL JOIN queen.log_timer_rules r ON false WHERE coalesce(t.queue, r.queue) IN (\'prefix\', \'dropped\', \'rules\')'), '0', 'all are gone');

# ---- a backlog does not rescan what was fired before it ----

my $entries = q{SELECT pg_stat_get_xact_tuples_returned('queen.log_timers_queue_visible_at_idx'::regclass)};
my $add = q{SELECT count(queen.schedule('passed', 'k' || n, '1', deliver_at => now() - interval '%d h')) FROM generate_series(1, %d) n};
$user->query_safe(sprintf("BEGIN; $add; SELECT queen.fire_timers(5000); $add", 2, 2000, 1, 20));
my $entries_before = $user->query_safe($entries);
is($user->query_safe('SELECT queen.fire_timers(5)'), '5', 'a part of a backlog is fired');
cmp_ok($user->query_safe($entries) - $entries_before, '<', 1000, 'without scanning the fired timers of its queue');
$user->query_safe('ROLLBACK');

is($sql->('SELECT count(*) FROM queen.verify()'), '0', 'the tables agree');
$user->quit;
check_log($node);
$node->stop;
done_testing();
