# The space of a backlog comes back by itself, and what keeps it is listed as a problem.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('space', settings => "autovacuum = off\nautovacuum_naptime = 1\nshared_buffers = 64MB\n"
	  . "queen.maintain_interval = 1\nqueen.reclaim_space = off\nwal_receiver_status_interval = 1\n");

sub sql { return $node->safe_psql('postgres', $_[0]) }
sub set { sql("ALTER SYSTEM SET $_[0]; SELECT pg_reload_conf()") }
sub problems { return "(SELECT string_agg(concat_ws(' ', severity, message, detail, hint), ' ') FROM queen.list_problems() WHERE code = '$_[0]')" }

sub shrinks
{
	my ($table, $what) = @_;

	wait_for_sql($node, "SELECT pg_total_relation_size('queen.$table') < 4e6", $what);
	pass($what);
}

# The jobs that stay are the last rows of their file. The messages of the logs are in the TOAST table.
sql(q{
	CREATE EXTENSION amcheck;
	ALTER TABLE queen.messages CLUSTER ON messages_pkey;
	CREATE TABLE noise AS SELECT string_agg(sha512(int4send(n)), '') AS bytes FROM generate_series(1, 2000) n;
	SELECT queen.enqueue_array('backlog', array_fill(to_json(repeat('x', 50))::text, ARRAY[10000])) IS NULL FROM generate_series(1, 11);
	SELECT queen.enqueue('jobs', to_jsonb(n)) FROM generate_series(1, 5) n;
	SELECT queen.push_bytes('log', bytes) FROM noise;
	SELECT queen.push_bytes('old log', bytes, n::text) FROM noise, generate_series(1, 200) n;
});
sql(q{
	SELECT queen.enqueue('retries', to_jsonb(n)) FROM generate_series(1, 5) n;
	SELECT count(*) FROM queen.dequeue('retries', 5, '1 s');
});
my $position = sql(q{SELECT resume_after FROM queen.follow('log', after => 'now')});
my $worker = background($node);
my $delivery = $worker->query_safe(q{SELECT format('%L, %L', message_id, receipt) FROM queen.dequeue('jobs', visibility => '1 h')});
my $rows = q{SELECT (SELECT md5(string_agg(m::text, '' ORDER BY message_id)) FROM queen.messages m), md5(s::text) FROM queen.log_segments s};

is(sql('SELECT ' . problems('bloat')), '', 'a backlog is no bloat');
sql(q{SELECT queen.drop_queue('backlog'), queen.drop_queue('old log')});
wait_for_sql($node, 'SELECT count(*) = 0 FROM queen.log_dropped', 'the clean-up');
my $before = sql($rows);

wait_for_sql($node, 'SELECT ' . problems('vacuum_starved') . q{ ~ 'autovacuum is off. Run VACUUM queen.messages'}, 'a starved vacuum');
wait_for_sql($node, 'SELECT ' . problems('bloat') . q{ ~ '^warning.*queen.reclaim_space.*VACUUM \(TRUNCATE, INDEX_CLEANUP\) queen.messages'}, 'bloat');
is(sql(q{SELECT pg_stat_get_vacuum_count('queen.messages'::regclass)}), '0', 'with queen.reclaim_space off, the problems are only listed');

# as pg_dump does, which takes its snapshot long before it locks our tables
my $dump = background($node);
$dump->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
$node->psql('postgres', 'SET lock_timeout = 200; REINDEX INDEX CONCURRENTLY queen.messages_ready_idx');
is(sql('SELECT count(*) FROM pg_index WHERE NOT indisvalid'), '1', 'an interrupted rebuild leaves an index');

set('queen.reclaim_space = on');
wait_for_sql($node, 'SELECT ' . problems('bloat') . q{ ~ 'A long transaction'}, 'the obstacle');
is($dump->query_safe($rows), $before, 'a long transaction is named as the obstacle, and sees all rows');
$dump->quit;

my $load = load($node, '-c 2 -R 40', light => q{
	SELECT queen.enqueue('light', '1');
	SELECT queen.complete(message_id, receipt) FROM queen.dequeue('light');
});
shrinks('messages', 'a table and its indexes shrink while they are in use');
shrinks('log_segments', '... and so does a TOAST table');
stop_load($load);
finish_load($load, 'no call fails meanwhile');
sql(q{SELECT queen.complete(message_id, receipt) FROM queen.dequeue('light', 100)});
wait_for_sql($node, 'SELECT count(*) = 0 FROM pg_index WHERE NOT indisvalid', 'the invalid index to be dropped');

is(sql($rows), $before, 'the rows are unchanged');
is(sql('SELECT indexrelid::regclass FROM pg_index WHERE indisclustered'), 'queen.messages_pkey', "the user's mark for CLUSTER stays");
is($worker->query_safe("SELECT queen.complete($delivery)"), 't', 'a receipt is still valid in the session that knew its row');
is(sql(q{SELECT string_agg(message::text, '') FROM queen.dequeue('jobs', 10)}), '2345', 'jobs keep their order');
is(sql(q{SELECT string_agg(message::text, '') FROM queen.dequeue('retries', 10)}), '12345', '... also those that are due at the same time');
is(sql("SELECT count(payload), bool_or(missed) FROM queen.follow('log', after => '$position')"), '0|f', 'a follower notices nothing');
is(sql(q{SELECT payload = bytes FROM queen.pop('log'), noise}), 't', 'the log delivers its message');
is(sql('SELECT count(*) FROM queen.verify()'), '0', 'verify finds nothing');
sql(q{SELECT bt_index_check(indexrelid, true) FROM pg_index WHERE indrelid IN ('queen.messages'::regclass, 'queen.log_segments'::regclass)});
is(sql('SELECT ' . problems('bloat') . ', ' . problems('vacuum_starved')), '|', 'the problems have ended');

sql(q{SELECT queen.push_bytes('old log', bytes, n::text) FROM noise, generate_series(1, 200) n;
	SELECT queen.push_bytes('log', bytes) FROM noise; SELECT queen.drop_queue('old log')});
wait_for_sql($node, 'SELECT ' . problems('bloat') . q{ ~ '^warning.*log_segments.*rows at its end'}, 'a log that cannot be truncated');
SKIP:
{
	skip 'not available: pg_repack', 2 unless sql(q{SELECT count(*) FROM pg_available_extensions WHERE name = 'pg_repack'});
	my ($command) = sql('SELECT ' . problems('bloat')) =~ /run: (.*)/;
	local @ENV{qw(PGHOST PGPORT)} = ($node->host, $node->port);

	set('queen.reclaim_space = off');
	sql('CREATE EXTENSION pg_repack');
	ok(run_log([ 'sh', '-c', $command ]), 'where rows keep a file from being truncated, the problem has a command');
	shrinks('log_segments', '... which returns the space');
}

$worker->quit;
$node->stop;
check_log($node);
done_testing;
