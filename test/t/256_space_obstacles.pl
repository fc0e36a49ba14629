# Returning space cancels no query of a standby, fails no dump, and makes no caller wait for an open transaction or a slow rewrite.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

# with pglz, jobs below 2 kB are not compressed, and so fill the table
my $node = new_node('primary', streaming => 1, settings => "autovacuum = off\nautovacuum_naptime = 1\nshared_buffers = 64MB\ndefault_toast_compression = pglz\n"
	  . "queen.maintain_interval = 1\nhot_standby_feedback = on\nwal_receiver_status_interval = 1\nmax_standby_streaming_delay = 0\n");
my $standby = PostgreSQL::Test::Cluster->new('standby');
my $compactor = q{pg_stat_activity WHERE backend_type = 'queen compactor'};
my $is_small = q{SELECT pg_relation_size('queen.messages') < 2e6};

sub sql { return $node->safe_psql('postgres', $_[0]) }
sub reclaim { sql("ALTER SYSTEM SET queen.reclaim_space = $_[0]; SELECT pg_reload_conf()") }
sub bloat_says { return "EXISTS (SELECT FROM queen.list_problems() WHERE code = 'bloat' AND detail ~ '$_[0]')" }

# Leave 25 MB of dead rows, followed by what the statement adds.
sub bloat
{
	reclaim('off');
	sql(q{SELECT queen.enqueue_array('backlog', array_fill(to_json(repeat('x', 1700))::text, ARRAY[1000])) IS NULL FROM generate_series(1, 12);}
		  . "$_[0]; SELECT queen.drop_queue('backlog')");
	wait_for_sql($node, 'SELECT count(*) = 0 FROM queen.log_dropped', 'the clean-up');
	wait_for_sql($node, 'SELECT ' . bloat_says('needs preloading'), 'bloat');
}

sub is_kept
{
	my ($reason, $what, $setting) = @_;

	reclaim($setting // 'on');
	wait_for_sql($node, "$is_small OR " . bloat_says($reason), $what);
	is(sql($is_small), 'f', $what);
}

bloat('');
$node->backup('backup');
ok(glob($node->data_dir . '/base/*/*queen_reserve') && !glob($node->backup_dir . '/backup/base/*/*queen_reserve'),
	'a base backup leaves out the reserve file');
$standby->init_from_backup($node, 'backup', has_streaming => 1);
$standby->start;
$node->wait_for_catchup($standby);

# such a transaction has locks, but no snapshot that feedback could report
my $report = background($standby);
$report->query_safe('BEGIN; SELECT count(*) FROM queen.messages');
is_kept('not shrunk automatically', 'nothing is shrunk beside a standby');
like(sql(q{SELECT hint FROM queen.list_problems() WHERE code = 'bloat'}), qr/VACUUM \(TRUNCATE, INDEX_CLEANUP\) queen.messages/, '... and the problem has the command');
$node->wait_for_catchup($standby);
is($report->query_safe('SELECT count(*) FROM queen.messages; COMMIT'), '0', '... so its transactions go on');

$report->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM queen.messages');
wait_for_sql($node, 'SELECT backend_xmin IS NOT NULL FROM pg_stat_replication', 'feedback');
is_kept('could cancel a query', 'with "always", a table is still not truncated under a query that the standby reports', 'always');
$node->wait_for_catchup($standby);
is($report->query_safe('SELECT count(*) FROM queen.messages'), '0', '... which goes on, as does replay');
$report->quit;
wait_for_sql($node, $is_small, 'the truncation');
$node->wait_for_catchup($standby);
is($standby->safe_psql('postgres', $is_small), 't', 'after the query, both servers get the space back');

$standby->stop;
sql(q{SELECT pg_create_physical_replication_slot('away', true)});
bloat('');
is_kept('not shrunk automatically', 'nor is anything shrunk while a standby that has a slot is away');
sql(q{SELECT pg_drop_replication_slot('away')});
wait_for_sql($node, $is_small, 'the truncation');

# The last rows keep the file from being truncated. With their statistics, the planner would rather read all of it.
bloat(q{SELECT queen.enqueue('last', to_jsonb(n)) FROM generate_series(1, 5) n});
sql(q{ANALYZE queen.messages;
	CREATE FUNCTION slow(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql
		AS $$BEGIN IF current_setting('seq_page_cost') = '0' THEN PERFORM pg_sleep(3600); END IF; RETURN n; END$$;
	CREATE INDEX slow ON queen.messages (slow(priority))});
is_kept('rows at its end', 'a rewrite that takes long is given up');
reclaim('off');
wait_for_sql($node, "SELECT count(*) = 0 FROM $compactor", 'the compactor to end');
sql('DROP INDEX queen.slow');

my $key = q{WHERE indexrelid = 'queen.messages_pkey'::regclass};
sql("UPDATE pg_index SET indisready = false, indisvalid = false $key");
sql(q{UPDATE queen.messages SET message_id = gen_random_uuid() WHERE ctid = (SELECT max(ctid) FROM queen.messages)});
sql("UPDATE pg_index SET indisready = true, indisvalid = true $key");
$node->restart;
is_kept('rows at its end', 'a table whose key lacks a row is not rewritten');
reclaim('off');
is(sql(q{SELECT count(message) FROM queen.messages}), '5', '... so the row stays');
sql('REINDEX INDEX queen.messages_pkey');

# a restart forgets the attempts, after which the compactor would pause ever longer
$node->restart;
my ($reader, $dump) = map { background($node) } 1 .. 2;
$reader->query_safe('BEGIN; LOCK queen.messages IN ACCESS SHARE MODE');
reclaim('on');
my $waits = 0;
wait_until(sub {
	$waits += sql(q{SELECT count(*) FROM pg_locks WHERE mode = 'AccessExclusiveLock' AND NOT granted});
	return sql('SELECT ' . bloat_says('using it')) eq 't';
}, 'the attempt to end');
is($waits, 0, 'no request for a lock queues up behind an open transaction');

my $pid = wait_until(sub { sql("SELECT pid FROM $compactor AND query ~ '^CLUSTER'") }, 'the next attempt');
$dump->query_safe('SET application_name = pg_dump; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
$reader->query_safe('COMMIT');
wait_for_sql($node, "SELECT count(*) = 0 FROM $compactor AND pid = $pid AND query ~ '^CLUSTER'", 'its end');
is(sql($is_small), 'f', 'no table is rewritten under a dump that has just begun');

reclaim('off');
$node->stop('immediate');
$_->quit foreach $reader, $dump;
$node->append_conf('postgresql.conf', 'log_min_messages = debug2');
$node->start;
reclaim('on');
wait_for_sql($node, $is_small, 'the truncation');
is(sql(q{SELECT message FROM queen.dequeue('last')}), '1', 'the space comes back after a crash, which resets the statistics');
like(slurp_file($node->logfile), qr/"queen.messages" using index scan/, '... and callers do not wait while the empty pages are read');

$node->stop;
check_log($_) foreach $node, $standby;
done_testing;
