# Delays that workers and the backoff ask for, with clocks that the test advances; and the history in the keeper and in a dump.
# queen.wait_poll_interval is so long that nobody polls.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(sleep));    # it checks where one keeper's next pass begins
$KeptSession::enabled = 0;    # pages are counted for a new session
turn_off(qw(cleanup));    # the test runs it by hand

my $node = with_clock(sub { new_node('verdicts', settings => "queen.wait_poll_interval = 1h\nautovacuum = off\n" . clock_settings()) });
my $sql = sub { return $node->safe_psql('postgres', $_[0], timeout => $PostgreSQL::Test::Utils::timeout_default) };
my $take = sub { return "SELECT string_agg(message::text || '/' || attempt, ' ') FROM queen.dequeue('$_[0]', 10, '1 h')" };
my $restart = sub { $node->stop; with_clock(sub { $node->start }) };

# The pages of queen.messages that a statement reads in a new session.
sub pages
{
	return (split /\n/, $sql->("BEGIN; $_[0]; SELECT pg_stat_get_xact_blocks_fetched('queen.messages'::regclass); COMMIT"))[-1];
}

# ---- a waiter that is asleep learns of the delay ----

foreach my $verdict (qw(retry postpone))
{
	my $job = $sql->("SELECT FROM queen.enqueue('$verdict', '1'); SELECT format('%L, %L', message_id, receipt) FROM queen.dequeue('$verdict', 1, '1 h')");
	my $waiter = background($node);

	$waiter->query_until(qr/begun/, "\\echo begun\nSELECT count(*) AS n FROM queen.dequeue('$verdict', wait => '1 h') \\gset\n");
	wait_for_sql($node, "SELECT count(*) = 1 FROM pg_stat_activity WHERE query LIKE '%AS n FROM%' AND wait_event_type = 'Extension'", 'the waiter');
	$sql->("SELECT queen.$verdict($job, '0.2 s')");
	is($waiter->query_safe('SELECT :n'), 1, "a waiter gets the job after the delay of $verdict");
	$waiter->quit;
}

# ---- limits ----

$sql->(q{SELECT queen.create_queue('limited', 'work', '{"max_in_flight": 1, "max_in_flight_per_key": 1}');
	SELECT queen.enqueue_batch('limited', '[1, 2, 3, 4]', key => 'k')});
is( join(' ', map { $sql->("SELECT count(queen.$_) FROM queen.dequeue('limited', 10, '1 h')") }
		"retry(message_id, receipt, '1 h')", "postpone(message_id, receipt, '1 h')", 'fail(message_id, receipt)', 'complete(message_id, receipt)'),
	'1 1 1 1', 'each verdict frees its place');

$sql->(q{SELECT queen.create_queue('later', 'work'); SELECT queen.enqueue_batch('later', (SELECT jsonb_agg(n) FROM generate_series(1, 10000) n));
	SELECT queen.postpone(message_id, receipt, '30 days') FROM queen.dequeue('later', 10000, '1 h');
	SELECT queen.configure('later', '{"max_in_flight": 1}'), queen.enqueue_batch('later', '["a", "b"]'); VACUUM queen.messages});
$restart->();
cmp_ok(pages($take->('later')), '<', 30, 'the first dequeue after a restart reads no postponed jobs to learn the leases');
$restart->();
is($sql->($take->('later')), '', 'but it finds the lease');
$sql->(q{SELECT queen.drop_queue('later'); SELECT queen.drop_queue('limited')});

# ---- three weeks of retries, half of them after a rollback ----

$sql->(q{SELECT queen.create_queue('weeks', 'work',
		'{"retry_delay_base": "15 s", "retry_delay_max": "2 days", "retry_jitter": 10, "max_delivery_attempts": 25, "max_in_flight": 5}');
	SELECT queen.configure('weeks', '{"keep_finished": "1 min"}'), queen.enqueue('weeks', '0', dedup_key => 'k')});
my $worker = background($node);
my ($seconds, @seen, @early) = (0);
foreach my $attempt (1 .. 25)
{
	my $rolls_back = $attempt > 4 && $attempt % 2 == 0;

	push @seen, $worker->query_safe("BEGIN; SELECT attempt FROM queen.dequeue('weeks', 1, '1 h') WHERE queen.retry(message_id, receipt, error => 'down');"
		. ($rolls_back ? 'ROLLBACK' : 'COMMIT'));
	last if $attempt == 25;
	push @early, $worker->query_safe($take->('weeks')) if $attempt > 4;
	if ($attempt == 20)
	{
		$worker->quit;
		$restart->();
		$worker = background($node);
		push @early, $worker->query_safe($take->('weeks'));
	}
	my $delay = $worker->query_safe("SELECT ceil(extract(epoch FROM visible_at - clock_timestamp())) FROM queen.messages WHERE message = '0'");
	$seconds += $delay;
	advance_clock($delay, 'wall') if $delay > 0;
	$worker->query_safe("CALL queen.maintain(); SELECT queen.enqueue('weeks', '\"duplicate\"', dedup_key => 'k')");
}
$worker->quit;
is("@seen", join(' ', 1 .. 25), 'each attempt is made once');
is(join('', @early), '', 'and none before its time, even after a restart');
ok($seconds > 20 * 86400 && $seconds < 23 * 86400, 'together they take three weeks') or diag($seconds);
is($sql->("SELECT message, attempts, error FROM queen.search_dead('weeks')"), '0|25|down', 'the job has not expired, and has held its dedup_key');
is($sql->("SELECT outcome, count(*) FROM queen.job_attempts GROUP BY 1 ORDER BY 1"), "failed|15\nrolled_back|10", 'its attempts outlast keep_finished');

# ---- a long delay after a rollback ----

$sql->(q{SELECT queen.create_queue('poison', 'work', '{"retry_delay_base": "30 days", "retry_delay_max": "30 days"}'), queen.enqueue('poison', '1')});
$sql->('BEGIN; ' . $take->('poison') . '; ROLLBACK');
$sql->("SELECT queen.enqueue('poison', '2')");
is($sql->("SELECT message FROM queen.dequeue('poison', 10) WHERE queen.complete(message_id, receipt)"), 2, 'the call that stores the delay delivers other jobs');
advance_clock(31 * 86400, 'wall');
$sql->("CALL queen.maintain(); SELECT queen.enqueue('poison', '3')");
is($sql->($take->('poison')), '1/2', 'the job returns, and alone');

# ---- erasing a job that is being completed ----

my $job = $sql->(q{SELECT FROM queen.create_queue('erased', 'work', '{"keep_finished": "1 h"}'), queen.enqueue('erased', '"secret"');
	SELECT format('%L, %L', message_id, receipt) FROM queen.dequeue('erased', 1, '1 h')});
my ($completer, $eraser) = (background($node), background($node));
$completer->query_safe("BEGIN; SELECT queen.complete($job, '1')");
$eraser->query_until(qr/begun/, "\\echo begun\nCALL queen.erase('erased', containing => '\"secret\"') \\gset\n");
wait_for_sql($node, "SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'", 'the erasure');
$completer->query_safe('COMMIT');
is($eraser->query_safe('SELECT :erased, count(*) FROM queen.finished_jobs'), '1|0', 'queen.erase follows a job into the history');
$_->quit foreach $completer, $eraser;

# ---- the history in a dump ----

my $finish = q{SELECT queen.enqueue_batch('kept', '[1, 2, 3]'); SELECT queen.retry(message_id, receipt, '0', 'é') FROM queen.dequeue('kept', 3);
	SELECT queen.complete(message_id, receipt, message) FROM queen.dequeue('kept', 3)};
my $history = 'SELECT j::text FROM queen.finished_jobs j UNION ALL SELECT a::text FROM queen.job_attempts a
	UNION ALL SELECT m::text FROM queen.messages m UNION ALL SELECT v::text FROM queen.verify() v ORDER BY 1';
$sql->(qq{SELECT queen.create_queue('kept', 'work', '{"keep_finished": "1 h"}'); $finish;
	SELECT queen.enqueue('kept', '4'); SELECT queen.postpone(message_id, receipt, '1 year') FROM queen.dequeue('kept'); CREATE DATABASE restored});
my $file = $node->basedir . '/dump.sql';
$node->command_ok([ 'pg_dump', '-f', $file, 'postgres' ], 'the history is dumped');
$node->command_ok([ 'psql', '-Xq', '-v', 'ON_ERROR_STOP=1', '-f', $file, 'restored' ], 'and restored, with a postponed job');
is($node->safe_psql('restored', $history), $sql->($history), 'nothing differs');

# ---- the keeper, under a held snapshot and with a publication ----

my $is_clean = 'SELECT count(*) = 0 FROM queen.finished_jobs';
my $holder = background($node);
my $locker = background($node);
$sql->('SET client_min_messages = error; CREATE PUBLICATION everything FOR ALL TABLES');
$holder->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
$locker->query_safe("BEGIN; SELECT FROM queen.finished_jobs WHERE message = '2' FOR UPDATE");
$node->append_conf('postgresql.conf', 'queen.maintain_interval = 1');
advance_clock(7200, 'wall');
$node->reload;
wait_for_sql($node, 'SELECT count(*) = 1 FROM queen.finished_jobs', 'the first pass');
pass('the keeper deletes finished jobs, and skips one that is locked');
$locker->quit;
$sql->($finish);
advance_clock(7200);
$node->reload;
wait_for_sql($node, "SELECT count(*) <= 1 FROM queen.finished_jobs", 'the second pass');
is($sql->('SELECT message FROM queen.finished_jobs'), 2, 'while a snapshot keeps the deleted rows, it starts after them');
$holder->quit;
wait_until(sub { advance_clock(2); $node->reload; $sql->($is_clean) eq 't' }, 'a pass from the bottom');
pass('afterwards it finds the one that it has skipped');

# ---- the keeper buries what no consumer comes for ----

$sql->(q{SELECT queen.create_queue('deserted', 'work', '{"max_delivery_attempts": 1}'); SELECT queen.enqueue('deserted', '1')});
$sql->($take->('deserted'));
advance_clock(7200, 'wall');
wait_until(sub { advance_clock(2); $node->reload; $sql->(q{SELECT count(*) FROM queen.search_dead('deserted')}) == 1 }, 'a burial');
pass('a job whose last attempt has timed out becomes a dead letter without a dequeue');

is($sql->('SELECT * FROM queen.verify()'), '', 'the tables agree');
# ---- a session remembers where it has delivered its jobs ----

my $deliver = q{SELECT queen.enqueue('placed', '0') FROM generate_series(1, 2000) \\g /dev/null
	SELECT count(queen.complete(message_id, receipt)) FROM queen.dequeue('placed', 1990) \\g /dev/null
	CREATE TEMP TABLE taken AS SELECT * FROM queen.dequeue('placed', 10, '1 h');};
my $complete = 'SELECT count(*) FILTER (WHERE queen.complete(message_id, receipt)) FROM taken;';
my $searches = q{pg_stat_get_xact_numscans('queen.messages_pkey'::regclass)};
is($node->safe_psql('postgres', "$deliver BEGIN; SELECT $searches AS before \\gset\n $complete SELECT $searches - :before < 10; COMMIT"),
	"10\nt", 'verdicts in the session of the delivery need no index');
is($node->safe_psql('postgres', "$deliver VACUUM FULL queen.messages; $complete"), 10, '... and find jobs that have moved since');

$node->stop;
check_log($node);
done_testing;
