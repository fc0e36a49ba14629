# A wait's reports share the next flush, and are durable before the worker hears of them.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use AppWorkers;
use Queen;
use Test::More;

my $node = workers_node('worker_flush');
my $worker = new_worker({ sources => [ { queue => 'jobs' } ] });

sub configure
{
	sql("ALTER SYSTEM SET $_") foreach @_;
	$node->restart;
	declare($worker, {});
}

sub completion
{
	sql(q{SELECT queen.enqueue('jobs', '1')});
	return [ on('complete', take($worker, 'jobs', 1)) ];
}

configure('autovacuum = off', 'bgwriter_lru_maxpages = 0');

my $writer = sql(q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'});

# It must hold no lock while it is stopped.
do
{
	kill 'CONT', $writer;
	wait_for_sql($node, "SELECT wait_event = 'WalWriterMain' FROM pg_stat_activity WHERE pid = $writer", 'the WAL writer to rest');
	kill 'STOP', $writer;
} until sql("SELECT wait_event FROM pg_stat_activity WHERE pid = $writer") eq 'WalWriterMain';

foreach my $slots (0, 1)
{
	my $reports = completion();
	my $is_flushed = sprintf(q{SELECT pg_current_wal_flush_lsn() > '%s'}, sql('SELECT pg_current_wal_insert_lsn()'));
	my $wait = start_wait($worker, 'jobs', $slots, $reports);

	is(sql('SELECT count(*) FROM queen.messages') . sql($is_flushed), '0f', "$slots slots: a wait commits its reports without a flush");
	report($worker, [], { wake => \1 });
	is(finish_wait($wait)->{answers}[0]{status} . ' ' . sql($is_flushed), 'done t', "$slots slots: and flushes them before it answers");
}

my $reports = completion();
my $before = sql('SELECT pg_current_wal_insert_lsn()');
my $cancelled = start_wait($worker, 'jobs', 1, $reports);

sql(q{SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query LIKE 'CALL%'});
$cancelled->{run}->finish;
is(sql("SELECT pg_current_wal_flush_lsn() > '$before'"), 't', 'also before it fails');
kill 'CONT', $writer;

configure('wal_level = replica', 'max_wal_senders = 1', 'synchronous_commit = local', 'synchronous_standby_names = away');

my $call = AppWorkers::wait_statement($worker, 'jobs', 1, completion());
my $wait = { run => IPC::Run::start([ 'psql', '-Xq', '-d', $node->connstr('postgres'), '-c', 'SET synchronous_commit = on', '-c', $call ], '<', \undef) };
my $event = q{FROM pg_stat_activity WHERE query LIKE 'CALL%' AND (wait_event = 'SyncRep' OR wait_event_type = 'Extension')};

wait_for_sql($node, "SELECT count(*) = 1 $event", 'the call to wait');
is(sql("SELECT wait_event $event"), 'SyncRep', 'its commit waits for a synchronous standby');
kill_wait($wait);
$node->stop('immediate');

done_testing();
