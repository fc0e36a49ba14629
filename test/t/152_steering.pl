# Cancelling and running jobs with limits, waiters, crashes, dumps, standbys, erasures and roles, and under a load.
# queen.wait_poll_interval is so long that nobody polls.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(cleanup));    # the test runs it by hand

my $node = new_node('steering', streaming => 1, settings => "queen.wait_poll_interval = 1h\nautovacuum = off\nmax_prepared_transactions = 1\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0], timeout => $PostgreSQL::Test::Utils::timeout_default) };
my $error = sub { return ($node->psql('postgres', "\\set VERBOSITY sqlstate\n$_[0]"))[2] =~ s/.*ERROR: +//sr };
my $take = sub { return "SELECT string_agg(message::text, ' ') FROM queen.dequeue('$_[0]', 10, '1 h')" };
my $bury = sub { return "SELECT count(queen.fail(message_id, receipt, 'no ' || message::text)) FROM queen.dequeue('$_[0]', 10000)" };
# The arguments that name a new job.
my $job = sub { return $sql->("SELECT format('%L, %L', '$_[0]', queen.enqueue('$_[0]', $_[1]))") };

# What a sleeping consumer gets once the statement has run.
sub woken_by
{
	my ($queue, $statement) = @_;
	my $waiter = background($node);

	$waiter->query_until(qr/begun/, "\\echo begun\nSELECT message AS woken FROM queen.dequeue('$queue', 1, '1 h', wait => '1 h') \\gset\n");
	wait_for_sql($node, "SELECT count(*) = 1 FROM pg_stat_activity WHERE query LIKE '%AS woken%' AND wait_event_type = 'Extension'", 'the waiter');
	$sql->($statement);
	my $message = $waiter->query_safe('SELECT :woken');
	$waiter->quit;
	return $message;
}

# ---- waiters and limits ----

$sql->(q{SELECT queen.create_queue('q', 'work', '{"max_in_flight_per_key": 1}')});
my $first = $job->('q', "'1', key => 'k', delay => '1 day'");
is(woken_by('q', "SELECT queen.run_job($first)"), 1, 'running a scheduled job wakes a waiter');
my $give_back = "SELECT queen.%s(message_id, receipt, %s) FROM queen.messages WHERE receipt IS NOT NULL";
$sql->(sprintf $give_back, 'retry', "'1 day'");
is(woken_by('q', "SELECT queen.run_job($first)"), 1, 'so does running one that is retrying');
$sql->(sprintf $give_back, 'fail', "'no'");
is(woken_by('q', "SELECT queen.run_job($first)"), 1, 'or dead');

my $second = $job->('q', "'2', key => 'k'");
$job->('q', "'3', key => 'k'");
is($sql->("SELECT queen.cancel_job($first); " . $take->('q')), "cancelling\n", 'a cancelled job keeps its place while it may be running');
is(woken_by('q', sprintf $give_back, 'change_visibility', "'1 h'"), 2, 'its heartbeat frees the place');
is(woken_by('q', "SELECT queen.cancel_job($second, force => true)"), 3, 'and so does force');

# ---- a job that a consumer's transaction holds, through a crash and a restore ----

my $held = $job->('held', "'1'");
my $worker = background($node);
$job->('held', "'2'");
$worker->query_safe('BEGIN; ' . $take->('held'));
is($sql->("SELECT queen.cancel_job($held)"), 'cancelling', 'a job is cancelled while a transaction holds it');
$node->stop('immediate');
$worker->{run}->kill_kill;
$node->start;
$sql->('CREATE DATABASE restored');
my $file = $node->basedir . '/dump.sql';
$node->command_ok([ 'pg_dump', '-f', $file, 'postgres' ], 'it is dumped');
$node->command_ok([ 'psql', '-Xq', '-v', 'ON_ERROR_STOP=1', '-f', $file, 'restored' ], 'and restored');
is($sql->($take->('held')), 2, 'it is not delivered after a crash');
is($node->safe_psql('restored', $take->('held')), 2, 'nor from the dump');

# ---- an erasure ----

my $dead = $job->('erased', "'1'");
my $admin = background($node);
my $eraser = background($node);
$sql->($bury->('erased'));
$admin->query_safe("BEGIN; SELECT queen.run_job($dead)");
$eraser->query_until(qr/begun/, "\\echo begun\nCALL queen.erase('erased', containing => '1') \\gset\n");
wait_for_sql($node, "SELECT count(*) = 1 FROM pg_stat_activity WHERE query LIKE 'CALL queen.erase%' AND wait_event_type = 'Lock'", 'the erasure');
$admin->query_safe('COMMIT');
is($eraser->query_safe('SELECT :erased') . $sql->($take->('erased')), 1, 'an erasure finds a dead job that is being run');
$_->quit foreach $admin, $eraser;

# ---- roles, prepared transactions and standbys ----

my $mine = $job->('mine', "'1'");
$sql->("CREATE ROLE shop; SELECT queen.grant_producer('shop', 'mine')");
is(join(' ', map { $error->("SET ROLE shop; SELECT queen.$_") } "cancel_job($held)", "run_job($mine)", "cancel_jobs('mine', 'ready')", "search_dead('mine')"),
	'42501 42501 42501 42501', 'a producer may cancel only single jobs of its own queues');
is($error->("BEGIN; SELECT queen.cancel_job($mine); PREPARE TRANSACTION 'p'"), '0A000', 'a cancellation cannot be prepared');
is($sql->("SET ROLE shop; SELECT queen.cancel_job($mine)"), 'cancelled', 'and so has had no effect');

$sql->("SELECT queen.enqueue_batch('many', (SELECT jsonb_agg(n) FROM generate_series(1, 3000) n)); " . $bury->('many'));
$node->backup('backup');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'backup', has_streaming => 1);
$standby->start;
is($standby->safe_psql('postgres', "SELECT c.cause, count, message FROM queen.list_dead_causes('many') c, queen.search_dead('many', containing => '7')"),
	'no ?|3000|7', 'a standby groups and searches dead letters');
$standby->stop;

# ---- costs ----

$sql->("SELECT count(queen.enqueue('many', '0', delay => '1 day')), count(queen.enqueue('many', '0')) FROM generate_series(1, 3000)");
foreach my $table (qw(dead_letters log_timers messages))
{
	my ($one, $other) = split /\n/, $sql->("SELECT message_id FROM queen.$table ORDER BY 1 DESC LIMIT 2");
	my $rows = $sql->("BEGIN; SELECT FROM queen.cancel_job('many', '$one'), queen.run_job('many', '$other', message => '1');
		SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_xact_user_tables WHERE schemaname = 'queen'; COMMIT");

	cmp_ok($rows, '<', 30, "a job is found by index in $table");
}

# ---- everybody at once ----

# Each job is cancelled once at most. A delivery that begins after the cancellation has committed finds its row in "verdicts".
$sql->(<<'SQL');
SELECT queen.create_queue('load', 'work', '{"keep_finished": "1 day", "retry_delay": 0, "max_delivery_attempts": 3}');
CREATE TABLE jobs (n serial PRIMARY KEY, id uuid);
CREATE TABLE verdicts (id uuid PRIMARY KEY, verdict text);
CREATE SEQUENCE too_late;
CREATE FUNCTION busy_job() RETURNS uuid LANGUAGE sql AS $$
	SELECT coalesce((SELECT message_id FROM queen.list_jobs('load', 'running') WHERE random() < 0.7 LIMIT 1),
		(SELECT id FROM jobs ORDER BY n DESC OFFSET floor(random() * 6) LIMIT 1))
$$;
CREATE FUNCTION work() RETURNS void LANGUAGE sql AS $$
	SELECT CASE WHEN v.id IS NOT NULL THEN nextval('too_late') > 0
		WHEN random() < 0.2 THEN queen.complete(message_id, receipt)
		WHEN random() < 0.3 THEN queen.fail(message_id, receipt, 'no')
		WHEN random() < 0.3 THEN queen.retry(message_id, receipt, '1 h')
		WHEN random() < 0.3 THEN queen.change_visibility(message_id, receipt, '0') IS NULL
		ELSE queen.retry(message_id, receipt) END
	FROM queen.dequeue('load', 1, '1 h') LEFT JOIN verdicts v ON v.id = message_id
$$;
INSERT INTO jobs (id) SELECT queen.enqueue_batch('load', '[1, 2, 3, 4, 5, 6]');
SQL
my $count = $ENV{QUEEN_LOAD_SECONDS} ? "-T $ENV{QUEEN_LOAD_SECONDS}" : '-t 300';
finish_load(
	load($node, "-c 6 $count",
		'enqueue@2' => "INSERT INTO jobs (id) SELECT queen.enqueue('load', '0', delay => CASE WHEN random() < 0.3 THEN interval '1 ms' END);",
		'work@4' => "BEGIN;\nSELECT work();\n\\sleep 2 ms\nCOMMIT;",
		'undo' => "BEGIN;\nSELECT work();\n\\sleep 2 ms\nROLLBACK;",
		'cancel' => "BEGIN;\nINSERT INTO verdicts SELECT id, queen.cancel_job('load', id) FROM busy_job() id ON CONFLICT DO NOTHING;\n\\sleep 1 ms\nCOMMIT;",
		'run' => "SELECT queen.run_job('load', busy_job(), message => '1');",
		'retry' => "SELECT queen.retry_dead('load', 'no', max_rows => 1);"),
	'producers, consumers, timers and admins meet');
$sql->('CALL queen.maintain()');
is($sql->('SELECT is_called FROM too_late'), 'f', 'no job was delivered after its cancellation');
$sql->(<<'SQL');
CREATE VIEW places AS
SELECT message_id AS id, 'timer' AS place FROM queen.log_timers UNION ALL SELECT message_id, 'message' FROM queen.messages
UNION ALL SELECT message_id, 'dead' FROM queen.dead_letters UNION ALL SELECT message_id, state FROM queen.finished_jobs
SQL
is($sql->('SELECT id FROM jobs LEFT JOIN places USING (id) GROUP BY id HAVING count(place) <> 1'), '', 'each job is in one place');
is($sql->("SELECT verdict, place FROM verdicts JOIN places USING (id) WHERE verdict = 'absent' OR place <> 'cancelled' AND (verdict = 'cancelled' OR place <> 'completed')"),
	'', 'where its verdict says');
note($sql->('SELECT verdict, place, count(*) FROM verdicts JOIN places USING (id) GROUP BY 1, 2'));

is($sql->('SELECT * FROM queen.verify()'), '', 'the tables agree');
$node->stop;
check_log($node);
done_testing;
