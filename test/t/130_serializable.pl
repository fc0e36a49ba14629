# SERIALIZABLE: transactions that share only a queue do not fail each other, but one that acts on what a function has
# reported still conflicts with a change of that.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('serializable', settings => "queen.timers = off\n");
$node->safe_psql('postgres', q{
	SELECT queen.push('log', '0', dedup_key => 'old'), queen.enqueue('work', '0', dedup_key => 'old');
	SELECT queen.create_queue('limited', 'work', '{"max_in_flight_per_key": 5}'), queen.create_queue('told', options => '{"notify": true}');
	SELECT queen.schedule('log', 'old', '0', delay => '1 h');
	SELECT count(queen.push('leased', '0', p::text)), count(queen.enqueue('taken', '0', dedup_key => p::text)) FROM generate_series(1, 8) p;
	SELECT queen.create_queue('kept', 'work', '{"keep_finished": "1 h"}');
	SELECT count(*) FROM queen.enqueue_batch('kept', '[1, 2, 3, 4, 5, 6, 7, 8]');
	CREATE TABLE kept AS SELECT row_number() OVER () AS n, message_id, receipt FROM queen.dequeue('kept', 8, '1 h');
	CREATE TABLE leases AS SELECT row_number() OVER () AS n, lease FROM queen.pop('leased', max_messages => 8, max_partitions => 8, lease_time => '1 h');
	CREATE TABLE receipts AS SELECT row_number() OVER () AS n, message_id, receipt FROM queen.dequeue('taken', 8, '1 h');
});
my @sessions = map { background($node) } 1, 2;
my $n = 0;

# Both sessions run the statements, each with a number of its own for #, and then both commit. Returns their errors.
sub overlap
{
	my ($statements) = @_;

	$_->query('BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1') foreach @sessions;
	$_->query($statements =~ s/#/++$n/er =~ s/#/$n/gr) foreach @sessions;
	$sessions[0]->query('COMMIT');
	# a transaction's predicate locks stay for as long as one that overlaps it is open
	my $locked = $node->safe_psql('postgres', q{
		SELECT string_agg(DISTINCT relation::regclass::text, ' ') FROM pg_locks
		WHERE mode = 'SIReadLock' AND relation::regclass::text LIKE 'queen.%' AND relation <> 'queen.queue_grants'::regclass});
	$sessions[1]->query('COMMIT');
	my $errors = join '', map { $_->{stderr} } @sessions;
	$_->{stderr} = '' foreach @sessions;
	return ($errors, $locked);
}

sub independent
{
	my ($statements) = @_;

	is(join('', overlap($statements)), '', "both commit, and lock no predicate: $statements");
}

independent("SELECT $_") foreach (
	q{queen.push('log', '#')},
	q{queen.push('log', '0', dedup_key => '#')},
	q{queen.push('log', '0', dedup_key => 'old')},
	q{queen.push('log', '0', partition => '#', dedup_key => '#')},
	q{queen.push('new log #', '0')},
	q{queen.push('told', '0')},
	q{queen.push('log', '0', delay => '1 h')},
	q{queen.push_batch('log', '[1, 2]', dedup_keys => '["a#", "b#"]')},
	q{queen.enqueue('work', '#')},
	q{queen.enqueue('work', '0', priority => 'high')},
	q{queen.enqueue('work', '0', dedup_key => '#')},
	q{queen.enqueue('work', '0', dedup_key => '#', delay => '1 h')},
	q{queen.enqueue('work', '0', dedup_key => '#'), queen.enqueue('work', '1', dedup_key => '#', on_duplicate => 'replace')},
	q{queen.enqueue('limited', '0', key => '#')},
	q{queen.enqueue('new work #', '0')},
	q{queen.enqueue_batch('work', '[1, 2]', dedup_keys => '["a#", "b#"]')},
	q{queen.enqueue_bytes('work', 'x', dedup_key => '#')},
	q{queen.enqueue_many('work', '[{"message": 1, "dedup_key": "#"}, {"message": 2, "delay": 9999}]')},
	q{queen.cancel_job('kept', queen.enqueue('kept', '0', dedup_key => '#'))},
	q{queen.run_job('kept', queen.enqueue('kept', '0', delay => '1 h'))},
	q{queen.declare_cron('work', '#', '@daily', '0', options => '{"priority": "low"}')},
	q{queen.schedule('log', '#', '0', delay => '1 h')},
	q{queen.cancel('log', '#'), queen.cancel_prefix('log', '#/'), queen.schedule('log', '#', '0', delay => '1 h')},
	q{queen.declare_cron('log', '#', '@daily', '0')},
	q{queen.create_queue('created #')},
	q{queen.subscribe('log', '#')});

# consumers that end a delivery and send the next step
$n = 0;
independent("SELECT $_, queen.enqueue('taken', '0'), queen.push('leased', '0', '1') FROM receipts WHERE n = #")
  foreach ('queen.complete(message_id, receipt)', 'queen.retry(message_id, receipt)');
$n = 0;
independent("SELECT queen.$_, queen.enqueue('kept', '0') FROM kept WHERE n = #")
  foreach (q{complete(message_id, receipt, '1')}, 'retry(message_id, receipt)', q{postpone(message_id, receipt, '1 h')}, 'fail(message_id, receipt)');
$n = 0;
independent("SELECT $_, queen.push('leased', '0', '#') FROM leases WHERE n = #") foreach ('queen.ack(lease)', 'queen.release(lease)');

# a lookup sees what it sees at any other level
$sessions[0]->query(q{BEGIN; SELECT queen.schedule('log', 'open', '0', delay => '1 h')});
is( $node->safe_psql('postgres', q{
		SELECT verdict FROM queen.schedule('log', 'gone', '0', delay => '1 h'); SELECT queen.cancel('log', 'gone');
		BEGIN ISOLATION LEVEL SERIALIZABLE;
		SELECT queen.cancel('log', 'gone'), queen.cancel('log', 'open'), queen.cancel('log', 'old'), queen.cancel('log', 'old');
		COMMIT}) =~ s/.*\n//sr,
	'absent|absent|cancelled|absent', 'deleted and uncommitted rows are not found');
$sessions[0]->query('ROLLBACK');

my %skews = (
	q{queen.count_timers('log')} => q{queen.schedule('log', '#', '0', delay => '1 h')},
	q{queen.next_timer('none')} => q{queen.schedule('none', '#', '0', delay => '1 h')},
	q{queen.count_jobs('work')} => q{queen.enqueue('work', '0')},
	q{queen.list_jobs('work', key => 'once')} => q{queen.enqueue('work', '0', key => 'once')},
	q{queen.list_messages('log')} => q{queen.push('log', '0')},
	q{queen.peek('log', max_messages => 1000)} => q{queen.push('log', '0')},
	q{queen.describe_queues()} => q{queen.create_queue('created #')});
$n = 1000;
like((overlap("SELECT $_; SELECT $skews{$_}"))[0], qr/could not serialize/, "write skew fails: $_") foreach sort keys %skews;
like((overlap(q{SELECT queen.schedule('log', '#', '0', delay => '1 h'); SELECT queen.count_timers('log')}))[0],
	qr/could not serialize/, '… also if the table is read after it was written');

$_->quit foreach @sessions;
is($node->safe_psql('postgres', 'SELECT * FROM queen.verify()'), '', 'all tables agree');
check_log($node);
$node->stop;
done_testing;
