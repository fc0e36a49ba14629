# An attempt that rolls back counts at once and for good, and neither a restore nor a cron rule loses sight of a key.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(cleanup));    # the test runs it by hand

my $node = new_node('stored_attempts');
my $session = background($node);

sub sql { return $node->safe_psql('postgres', shift); }

# The answer of a query while another transaction has ended, but queen has not learnt of that.
sub at_end_of
{
	my ($work, $end, $query) = @_;
	my $file = $node->data_dir . '/paused';
	my $pid = $session->query_safe('SELECT pg_backend_pid()');

	append_to_file($file, '');
	$session->query_safe("BEGIN; $work; SELECT queen_test_pause_at_end()");
	$session->query_until(qr/ending/, "\\echo ending\n$end;\n");
	wait_for_sql($node, "SELECT wait_event_type = 'Extension' FROM pg_stat_activity WHERE pid = $pid", 'the pause');
	# makes the next scan start at the bottom, as one does every few seconds
	sql('UPDATE queen.messages SET shard = shard WHERE false');
	my $answer = sql($query);
	unlink $file;
	$session->query_safe('SELECT 1');
	return $answer;
}

foreach my $call (qw(dequeue dequeue_many))
{
	my $take = "SELECT attempt FROM queen.$call('$call', 10)";

	sql(qq{SELECT queen.create_queue('$call', 'work', '{"retry_delay": 0}'), queen.enqueue('$call', '1')});
	is(at_end_of("SAVEPOINT s; $take; RELEASE s", 'ROLLBACK', $take), '', "$call leaves a job whose rollback is being counted");
	is(at_end_of("SELECT queen.retry(message_id, receipt) FROM queen.dequeue('$call')", 'COMMIT', $take), '',
		'and one whose count has just been stored');
	is(wait_until(sub { sql($take) }, 'the job'), 3, 'each attempt counts once');
}

my $pop = q{SELECT attempt FROM queen.pop('log', partition => 'Default', auto_ack => true)};
sql(q{SELECT queen.create_queue('log', 'log', '{"retry_delay": 0}'), queen.subscribe('log', 'default'); SELECT queen.push_batch('log', '[1, 2]')});
foreach my $which (qw(first next))
{
	is(at_end_of($pop, 'ROLLBACK', $pop), '', "pop leaves a partition's $which message meanwhile");
	is(sql($pop), 2, 'and then counts the attempt');
}
is(sql('SELECT count(*) FROM queen.verify()'), 0, 'rows and counts are in order');

# in the order of a restore
sql(q{SELECT queen.enqueue('restored', '1', dedup_key => 'k');
	SELECT queen.cancel_job('restored', message_id) FROM queen.dequeue('restored', 1, '1 hour');
	CREATE TABLE dumped AS TABLE queen.job_keys});
$session->query_safe('INSERT INTO queen.job_keys SELECT -1, key_hash, message_id, enqueued_at FROM dumped');
$node->psql('postgres', 'CALL queen.maintain()');
is(sql('SELECT count(*) FROM queen.job_keys WHERE log_id = -1'), 2, 'the cleanup leaves keys and notes whose queue is yet to be restored');
$session->quit;

$session = background($node);
$session->query_safe(q{SELECT queen.enqueue('ruled', '1', dedup_key => 'k'); BEGIN; SELECT queen.enqueue('ruled', '1', dedup_key => 'k')});
sql(q{SELECT queen.declare_cron('ruled', 'r', '@every 1s', '3', options => '{"dedup_key": "k"}'), queen.enqueue('ruled', '2', delay => '1.1 s')});
wait_for_sql($node, q{SELECT count(*) > 0 FROM queen.list_jobs('ruled', 'ready', containing => '2')}, 'the timer behind a rule');
$session->quit;
wait_for_sql($node, q{SELECT skipped > 0 FROM queen.list_cron_rules('ruled')}, 'the rule');
is(sql(q{SELECT count(*) FROM queen.list_jobs('ruled', 'ready')}), 2, 'a rule waits for the producer of its dedup_key, and holds up no timer');

$node->restart;
sql(q{SELECT queen.create_queue('kept', 'work', '{"retry_delay": "1 hour"}'), queen.enqueue('kept', '1');
	SELECT queen.enqueue_array('kept', array_fill('1'::text, '{300}'), key => k) FROM unnest('{a, b}'::text[]) k;
	BEGIN; SELECT queen.dequeue('kept', 3); ROLLBACK; CALL queen.maintain()});
$node->restart;
is(sql(q{SELECT sum(attempts) FROM queen.list_jobs('kept', 'retrying')}), 3, 'after a cleanup, a rollback and its delay outlast a restart');
check_log($node);

done_testing();
