# The dedup_keys of batches, which are stored as runs and summarized in shared memory: they reject exactly what rows of
# one key do, also after a crash or a promotion, and with too little memory or none.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(cleanup));    # the test runs it by hand

my $node = new_node('runs', streaming => 1, settings => "autovacuum = off\nqueen.dedup_size = 1MB\ndeadlock_timeout = 100ms\n");
my $sql = sub { return $node->safe_psql($_[1] // 'postgres', $_[0]) };

my $helpers = q{
	CREATE FUNCTION make(queue text, options jsonb DEFAULT '{}') RETURNS void LANGUAGE sql AS $$
		SELECT queen.create_queue(queue, options => '{"dedup_window": "1 day"}' || options) $$;
	CREATE FUNCTION send(queue text, first int, last int, partition text DEFAULT 'Default') RETURNS uuid[] LANGUAGE sql AS $$
		SELECT ARRAY(SELECT queen.push_batch(queue, jsonb_agg(n), partition, dedup_keys => jsonb_agg('k' || n)) FROM generate_series(first, last) n) $$;
	CREATE FUNCTION ids(queue text) RETURNS uuid[] LANGUAGE sql AS $$
		SELECT array_agg(message_id ORDER BY message, msg_offset) FROM queen.peek(queue, max_messages => 100000) $$;
	CREATE FUNCTION messages(queue text) RETURNS text LANGUAGE sql AS $$
		SELECT count(*) || ' with ' || count(DISTINCT message) || ' keys' FROM queen.peek(queue, max_messages => 100000) $$;
	CREATE FUNCTION partitions_of(queue text) RETURNS SETOF bigint LANGUAGE sql AS $$
		SELECT partition_id FROM queen.log_partitions JOIN queen.queues q USING (log_id) WHERE q.name = queue $$;
	CREATE FUNCTION stored(queue text) RETURNS text LANGUAGE sql AS $$
		SELECT count(blob) || ' runs, ' || count(*) FILTER (WHERE blob IS NULL) || ' rows'
		FROM queen.log_txns WHERE partition_id IN (SELECT partitions_of(queue)) $$;
	CREATE FUNCTION grow_older(queue text, amount interval) RETURNS void LANGUAGE sql AS $$
		UPDATE queen.log_txns SET pushed_at = pushed_at - amount WHERE partition_id IN (SELECT partitions_of(queue)) $$;
};
$sql->($helpers);

# Push the keys from 1 to $count, in transactions of 100.
sub fill
{
	my ($queue, $count) = @_;
	$sql->("DO \$\$ BEGIN FOR n IN 0 .. $count / 100 - 1 LOOP PERFORM send('$queue', n * 100 + 1, n * 100 + 100); COMMIT; END LOOP; END \$\$");
}

sub all_rejected
{
	my ($queue, $count, $what) = @_;

	local $Test::Builder::Level = $Test::Builder::Level + 1;
	is($sql->("SELECT send('$queue', 1, $count) = ids('$queue'); SELECT messages('$queue')"), "t\n$count with $count keys", $what);
}

# How many rows of log_txns a call reads.
sub rows_read
{
	return (split /\n/, $sql->("BEGIN; SELECT $_[0] IS NULL; SELECT pg_stat_get_xact_tuples_fetched('queen.log_txns_pkey'::regclass); ROLLBACK"))[1];
}

sub restart_with
{
	$node->append_conf('postgresql.conf', $_[0]);
	$node->restart;
}

my $status = q{SELECT state FROM queen.status() WHERE item = 'dedup'};

# ---- what they cost ----

$sql->(q{SELECT make('q'), make('plain')});
my $wal = sub {
	my $before = $sql->('SELECT pg_current_wal_insert_lsn()');
	$_[0]->();
	return $sql->("SELECT pg_current_wal_insert_lsn() - '$before'");
};
my $keyed = $wal->(sub { fill('q', 5000) });
my $plain = $wal->(sub { $sql->(q{DO $$ BEGIN FOR n IN 0 .. 49 LOOP
	PERFORM queen.push_batch('plain', jsonb_agg(i)) FROM generate_series(n * 100, n * 100 + 99) i; COMMIT; END LOOP; END $$}) });
cmp_ok(($keyed - $plain) / 5000, '<', 32, 'a key of a batch takes less than 32 bytes of WAL');
like($sql->(q{SELECT stored('q')}), qr/^\d\d runs, 0 rows$/, 'and no row of its own');
all_rejected('q', 5000, 'duplicates return the ids of the earlier messages');
cmp_ok(rows_read(q{send('q', 9001, 9100)}), '<=', 10, 'new keys read hardly a run');
cmp_ok(rows_read(q{send('q', 2001, 2100)}), '<=', 10, 'and a repeated batch little more than its own');
is($sql->($status), '', 'queen.status() is silent');
is($sql->('SET ROLE pg_monitor; SELECT bytes, bytes_used BETWEEN 20000 AND 120000, partitions, overflowing FROM queen.stat_dedup()'), '1048576|t|1|f', 'and queen.stat_dedup() shows the memory');

# ---- runs and rows of one key see each other ----

$sql->(q{SELECT make('mixed'); SELECT send('mixed', 1, 1); SELECT send('mixed', 2, 3)});
is($sql->(q{SELECT stored('mixed')}), '0 runs, 3 rows', 'a few keys get a row each');
$sql->(q{SELECT send('mixed', 1, 20); SELECT send('mixed', 20, 21)});
is($sql->(q{SELECT stored('mixed')}), '2 runs, 3 rows', 'between batches, a single key is a run, too');
all_rejected('mixed', 21, 'each key is found');
$sql->(q{SELECT make('two'); SELECT send('two', 1, 10, 'other'); SELECT send('two', 1, 10)});
all_rejected('two', 10, 'partitions have their own keys');

$sql->(q{SELECT make('undone'); BEGIN; SELECT send('undone', 1, 10); SAVEPOINT s; SELECT send('undone', 5, 30); ROLLBACK TO s; SELECT send('undone', 8, 20); COMMIT});
is($sql->(q{SELECT messages('undone')}), '20 with 20 keys', 'a rollback to a savepoint frees its keys');
$sql->(q{SELECT make('large'); SET work_mem = '64kB'; SET queen.push_buffer_size = '64kB'; BEGIN; SELECT send('large', 1, 5000); SELECT send('large', 1, 6000); COMMIT});
all_rejected('large', 6000, 'a transaction with more keys than it remembers or sorts in memory');

$sql->(q{SELECT make('strict', '{"dedup": "error"}'); SELECT send('strict', 1, 10)});
my $seventh = $sql->(q{SELECT (ids('strict'))[7]});
like(($node->psql('postgres', q{SELECT send('strict', 7, 30)}))[2], qr/duplicate message.*dedup_key "k7": message $seventh/s, 'with dedup = error, a duplicate raises');

# ---- keys that are not committed yet ----

# The first commit is held after its flush. Then $between runs, the second commit waits, and the first one ends.
sub meet
{
	my ($queue, $one, $other, $how, $between) = @_;
	my ($gate, $first, $second) = map { background($node) } 1 .. 3;
	my $waiting = sub { wait_for_sql($node, "SELECT count(*) = $_[0] FROM pg_stat_activity WHERE query = 'COMMIT;' AND wait_event_type = 'Lock'", 'the commit to wait') };
	my $pid = $first->query('SELECT pg_backend_pid()');

	$second->query("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT send('$queue', $other)");
	$gate->query('BEGIN; SELECT queen_test_close_gate()');
	$first->query("BEGIN; SELECT send('$queue', $one); NOTIFY gate");
	$first->query_until(qr/committing/, "\\echo committing\nCOMMIT;\n");
	$waiting->(1);
	$second->query_until(qr/committing/, "\\echo committing\nCOMMIT;\n");
	$waiting->(2);
	$between->() if $between;
	if ($how eq 'aborts')
	{
		$sql->("SELECT pg_cancel_backend($pid)");
		$waiting->(0);
	}
	$gate->query('COMMIT');
	$_->query('SELECT 1'), $_->quit foreach $first, $second, $gate;
	return $sql->("SELECT messages('$queue')");
}

# a first message, so that the partitions exist
$sql->(qq{SELECT make('$_'); SELECT queen.push('$_', '0')}) foreach qw(a b c d);
is(meet('a', '1, 10', '6, 15', 'commits', sub { $sql->(q{SELECT send('a', 101, 110)}) }), '26 with 26 keys', 'a batch waits for a run with its keys, and one with others does not');
is(meet('b', '1, 10', '6, 15', 'aborts'), '11 with 11 keys', 'it takes the keys of a run that is rolled back');
is(meet('c', '7, 7', '1, 10', 'commits', sub { $sql->(q{SELECT send('c', 101, 110)}) }), '21 with 21 keys', 'a batch waits for a row of one key');
# memory that is lost is rebuilt from a run that is not committed, too
is(meet('d', '1, 10', '7, 7', 'commits', sub { $sql->(q{DELETE FROM queen.log_partitions WHERE false; SET queen.flush_timeout = 10; SELECT send('d', 101, 110)});
	like(($node->psql('postgres', q{SET queen.flush_timeout = 10; SELECT send('d', 9, 20)}))[2], qr/is being pushed by a transaction that is still running/, 'the wait for a run has a limit') }),
	'21 with 21 keys', 'a single key waits for a run');

# A trigger holds a flush while it has the lock of the keys, as a slow disk holds a push that builds the summary.
{
	my ($gate, $first, $second) = map { background($node) } 1 .. 3;
	my $waiting = "SELECT count(*) = 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted AND";

	$sql->(q{SELECT make('slow'); SELECT send('slow', 1, 10);
		CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NEW; END';
		CREATE TRIGGER hold BEFORE INSERT ON queen.log_txns FOR EACH ROW EXECUTE FUNCTION hold()});
	$gate->query('SELECT pg_advisory_lock(1)');
	$first->query_until(qr/pushing/, "\\echo pushing\nSELECT send('slow', 11, 20);\n");
	wait_for_sql($node, "$waiting objsubid = 1", 'the flush to be held');
	$sql->('DELETE FROM queen.log_partitions WHERE false');
	$second->query_until(qr/pushing/, "\\echo pushing\nBEGIN; SET queen.flush_timeout = 1; SELECT send('slow', 6, 25); RESET queen.flush_timeout; COMMIT;\n");
	wait_for_sql($node, "$waiting objsubid <> 1 AND waitstart < clock_timestamp() - interval '50 ms'", 'the push to outlast queen.flush_timeout');
	$gate->quit;
	$_->query('SELECT 1'), $_->quit foreach $first, $second;
	$sql->('DROP FUNCTION hold CASCADE');
	is($sql->(q{SELECT messages('slow')}), '25 with 25 keys', 'a push waits for the summary, however long others take to build it');
}

# ---- keys that arrive without a push ----

$sql->(q{SELECT make('from'), make('to'); SELECT send('from', 1, 10); SELECT send('to', 11, 20);
	SELECT queen.import_queue('to', string_agg(line, E'\n'), append => true) FROM queen.export_queue('from') line});
all_rejected('to', 20, 'an import adds keys to a partition that has a summary');
$sql->(q{SELECT make('late'); SELECT send('late', 1, 10); SELECT send('late', 11, 20);
	CREATE TEMP TABLE saved (LIKE queen.log_txns);
	WITH gone AS (DELETE FROM queen.log_txns WHERE partition_id IN (SELECT partitions_of('late')) AND key_hash::text LIKE '%1' RETURNING *) INSERT INTO saved TABLE gone;
	DELETE FROM queen.log_partitions WHERE false;
	SELECT send('late', 1, 10);
	INSERT INTO queen.log_txns TABLE saved});
all_rejected('late', 20, 'so does a restore that a push has overtaken');

# ---- what frees a key ----

$sql->(q{SELECT make('dying'); SELECT send('dying', 1, 10); SELECT DISTINCT ON (lease) queen.nack(lease, dead => true) FROM queen.pop('dying', 'g', 1)});
$sql->(q{SELECT send('dying', 1, 10); SELECT send('dying', 1, 10)});
is($sql->(q{SELECT messages('dying')}), '10 with 10 keys', 'a death frees no key');

# The batches have a summary, and the queue's window is over as soon as it begins.
$sql->(q{SELECT make('own', '{"dedup_window": "1 ms"}');
	SELECT queen.push_many('own', array_agg(n::text), dedup_keys => array_agg('k' || n), dedup_window => '1 day') FROM generate_series(1, 10) n});
$node->restart;
$sql->(q{CALL queen.maintain(); SELECT send('own', 11, 20); SELECT send('own', 21, 30); SELECT send('own', 1, 10)});
is($sql->(q{SELECT messages('own')}), '30 with 30 keys', "nor does the queue's window, a restart or the cleanup, if the push had a window of its own");
$sql->(q{SELECT make('cleaned'); SELECT send('cleaned', 1, 10); SELECT queen.push_many('cleaned', '{0}', dedup_keys => '{k0}', dedup_window => '1 hour');
	SELECT grow_older('cleaned', '2 hours'); CALL queen.maintain(); SELECT send('cleaned', 11, 20)});
is($sql->(q{BEGIN; SELECT pg_stat_get_xact_numscans('queen.log_txns_pkey'::regclass) AS before \gset
	SELECT send('cleaned', 101, 200) IS NULL; SELECT pg_stat_get_xact_numscans('queen.log_txns_pkey'::regclass) - :before < 10; ROLLBACK}),
	"f\nt", 'when that has ended, batches look for no rows');

$sql->(q{SELECT make('erased'); SELECT send('erased', 1, 10)});
my $least = $sql->(q{SELECT (ids('erased'))[1]});
$sql->(q{CALL queen.erase('erased', matching => '$ <= 2')});
is($sql->("SELECT length(blob) < 9 * 16 + 2, message_id <> '$least' FROM queen.log_txns WHERE partition_id IN (SELECT partitions_of('erased'))"), 't|t', 'an erasure removes hashes and ids from a run');
$sql->(q{SELECT send('erased', 1, 10)});
all_rejected('erased', 10, 'which frees these keys only');
$sql->(q{CALL queen.erase('erased', matching => '$ > 0')});
is($sql->(q{SELECT stored('erased')}), '0 runs, 0 rows', 'an empty run is deleted');

$sql->(q{SELECT make('aged'); SELECT send('aged', 1, 10); SELECT grow_older('aged', '2 days'); SELECT send('aged', 1, 5)});
is($sql->(q{SELECT messages('aged')}), '15 with 10 keys', 'keys are free after the window');
$node->restart;
$sql->(q{SELECT send('aged', 1, 5); SELECT queen.configure('aged', '{"dedup_window": "3 days"}')});
is($sql->(q{SELECT send('aged', 1, 10) = ARRAY(SELECT DISTINCT ON (message) message_id FROM queen.peek('aged', max_messages => 100) ORDER BY message, msg_offset DESC)}),
	't', 'a longer window brings back those that memory has left out, and the newest message counts');
$sql->(q{SELECT max(queen.import_queue('copy', line)::text) FROM queen.export_queue('aged') line});
is($sql->(q{SELECT send('copy', 1, 10) = send('aged', 1, 10); SELECT stored('copy')}), "t\n0 runs, 10 rows", 'an export has each key with its newest message');
$sql->(q{SELECT queen.configure('aged', '{"dedup_window": "1 day"}'); CALL queen.maintain()});
is($sql->(q{SELECT stored('aged')}), '1 runs, 0 rows', 'the cleanup deletes old runs');
$sql->(q{SELECT queen.purge_queue('aged'); SELECT send('aged', 1, 10)});
all_rejected('aged', 10, 'a purge frees all keys');

# ---- memory is lost ----

$sql->(q{SELECT make('long'); SELECT send('long', 1, 4)});
$sql->(q{DO $$ BEGIN FOR n IN 5 .. 2500 LOOP PERFORM send('long', n, n); COMMIT; END LOOP; END $$});
kill_and_revive($node, 0);
all_rejected('q', 5000, 'after a crash');
cmp_ok(rows_read(q{send('q', 9001, 9100)}), '<=', 10, 'the first push has rebuilt the summary');
all_rejected('long', 2500, 'also in several steps');
all_rejected('mixed', 21, 'and it knows that there are rows of one key');

$sql->('CREATE DATABASE restored');
my $dump = $node->basedir . '/dump.sql';
$node->command_ok(['pg_dump', '-f', $dump, 'postgres'], 'dump');
$node->command_ok(['psql', '-Xq', '-v', 'ON_ERROR_STOP=1', '-f', $dump, 'restored'], 'restore');
all_rejected('q', 5000, 'after a restore', 'restored');
$sql->('DROP DATABASE restored');

# ---- one queue cannot take all the memory ----

$sql->('CREATE DATABASE greedy');
$sql->(q{CREATE EXTENSION queen;} . $helpers . q{SELECT make('wide'), make('deep'), make('modest')}, 'greedy');
my $forms = sub { return $sql->("SELECT stored('$_[0]')", 'greedy') };
my $wide = q{SELECT count(queen.push_many('wide', '{1, 2, 3, 4}', dedup_keys => '{a, b, c, d}', partition => n::text)) FROM generate_series(1, 15000) n};
$sql->($wide, 'greedy');
like($forms->('wide'), qr/^[34]\d\d runs, 5\d{4} rows$/, 'a flush into more partitions than there are locks, or than memory holds');
$sql->(q{SELECT send('modest', 1, 1000)}, 'greedy');
like($forms->('modest'), qr/ 0 rows$/, 'a queue with many partitions leaves room for another');
is($sql->("$wide; SELECT count(*) FROM queen.log_segments", 'greedy'), "15000\n15001", 'and all its keys count');
$sql->(q{DROP EXTENSION queen; CREATE EXTENSION queen; SELECT make('deep'), make('modest');
	SELECT count(queen.push_many('deep', array_fill('1'::text, '{1000}'), dedup_keys => ARRAY(SELECT n || ' ' || i FROM generate_series(1, 1000) i))) FROM generate_series(1, 190) n}, 'greedy');
like($forms->('deep'), qr/^[12]\d{3} runs, [1-3]?\d{4} rows$/, 'a dropped extension gives its memory back, and one queue gets most of it');
$sql->(q{SELECT send('modest', 1, 10000)}, 'greedy');
like($forms->('modest'), qr/ 0 rows$/, 'but not the last eighth');
$sql->('DROP DATABASE greedy');

# ---- a promoted standby with too little memory ----

$node->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'base', has_streaming => 1);
$standby->append_conf('postgresql.conf', 'queen.dedup_size = 12kB');
$standby->start;
fill('q', 6000);
$node->wait_for_catchup($standby);
check_log($node);
$node->stop;
$standby->promote;
$node = $standby;

all_rejected('q', 6000, 'after a promotion, with memory for a third of the keys');
is($sql->("$status; SELECT overflowing FROM queen.stat_dedup()"), "overflowing\nt", 'queen.status() and queen.stat_dedup() say so');
is($sql->(q{SELECT count(*) FROM queen.list_problems() WHERE code = 'dedup_overflow'}), '1', 'and it is listed as a problem');
fill('q', 6200);
like($sql->(q{SELECT stored('q')}), qr/ 200 rows$/, 'new keys get a row each');
$sql->('CALL queen.maintain()');
like($sql->(q{SELECT stored('q')}), qr/^[1-4]\d runs, \d{4} rows$/, 'the cleanup unpacks the runs that do not fit');
cmp_ok(rows_read(q{send('q', 9001, 9100)}), '<=', 10, 'so that pushes no longer read them');
all_rejected('q', 6200, 'and no key is lost');

$sql->(q{SELECT queen.drop_queue('q'); CALL queen.maintain(); SELECT make('next')});
fill('next', 1000);
like($sql->(q{SELECT stored('next')}), qr/ 0 rows$/, 'a dropped queue gives its memory back');
fill('next', 4000);
all_rejected('next', 4000, 'memory fills up between two runs');
$sql->(q{SELECT queen.configure('next', '{"dedup_window": 0}'); CALL queen.maintain(); SELECT make('last')});
fill('last', 1000);
like($sql->(q{SELECT stored('last')}), qr/ 0 rows$/, 'expired keys give theirs back, too');

# ---- many sessions, while memory comes and goes ----

$sql->(q{SELECT make('load'), make('brief', '{"dedup_window": 0.05}'); SELECT queen.push('load', '0')});
my $load = load($node, '-c 8 -j 2', 'push@40' => <<'SQL', clean => "CALL queen.maintain();\n", forget => "DELETE FROM queen.log_partitions WHERE false;\n");
\set first random(1, 6000)
\set last :first + random_exponential(0, 40, 5)
\set rolls_back random(1, 5) = 1
BEGIN;
SELECT send('load', :first, :last), send('brief', :first % 50, :first % 50 + 8, 'p' || :first % 3);
\if :rolls_back
ROLLBACK;
\else
COMMIT;
\endif
SQL
load_until(sub { $sql->(q{SELECT cardinality(ids('load')) > 5000}) eq 't' }, $load);
finish_load($load, 'no deadlock, no error');
like($sql->(q{SELECT messages('load')}), qr/^(\d+) with \1 keys$/, 'each key is there once');
$sql->(q{SELECT send('load', 1, 6040)});
is($sql->(q{SELECT messages('load')}), '6041 with 6041 keys', 'and none is taken without its message');

# ---- no memory at all ----

$sql->(q{DELETE FROM queen.log_partitions WHERE false; SELECT make('bare')});
fill('bare', 1000);
like($sql->(q{SELECT stored('bare')}), qr/ 0 rows$/, 'runs are left');
restart_with("shared_preload_libraries = ''");
all_rejected('bare', 1000, 'without preloading');
# an expired row behind a run with its key: unpacking replaces it before the same step gets there
$sql->(q{DELETE FROM queen.log_txns WHERE partition_id NOT IN (SELECT partitions_of('bare'));
	VACUUM FULL queen.log_txns;
	INSERT INTO queen.log_txns SELECT partition_id, encode(substr(blob, 2, 16), 'hex')::uuid, message_id, pushed_at - interval '2 days'
	FROM queen.log_txns WHERE partition_id IN (SELECT partitions_of('bare'))});
$sql->(q{SELECT send('bare', 1, 1100); CALL queen.maintain()});
is($sql->(q{SELECT stored('bare')}), '0 runs, 1100 rows', 'where all runs are unpacked');
all_rejected('bare', 1100, 'with the same ids');
is($sql->('SELECT count(*) FROM queen.verify()'), '0', 'queen.verify() finds nothing');
check_log($node);
$node->stop;
done_testing();
