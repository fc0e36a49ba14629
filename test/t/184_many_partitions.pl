# Queues of many partitions: what creating them, pushing to them and visiting all of them costs in descents of indexes, and that the
# shortcuts give the same results as a search for each partition.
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

$KeptSession::enabled = 0;    # searches are counted for a new session
turn_off(qw(cleanup collector));    # the test runs them by hand

my $node = with_clock(sub { new_node('many', settings => "queen.databases = 'nobody'\nautovacuum = off\nmax_prepared_transactions = 2\n") });
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $width = 10000; # more than a backend remembers

# How often a command and its commit descend the indexes of logs, in a new session. That is never idle, so it has not reported the counts.
my $descents = sub {
	my $count = "SELECT sum(pg_stat_get_xact_numscans(indexrelid)) FROM pg_stat_user_indexes WHERE relname ~ '^log_(partitions|starts|segments|consumers|cursors)\$'";

	return (split /\n/, $sql->("BEGIN\\; $_[0]\\; COMMIT\\; $count"))[-1];
};
my $push_all = "SELECT count(queen.push('wide', '1', n::text)) FROM generate_series(1, $width) n";

# ---- shared memory ----

# Megabytes of it that a process has touched, after these commands if it is the backend.
my $touched = sub {
	my ($process, $commands) = @_;

	return (split /\n/, $sql->("$commands; SELECT substring(pg_read_file('/proc/$process/status') FROM 'RssShmem:\\s*(\\d+)')::int / 1024"))[-1];
};
SKIP:
{
	skip 'not available: /proc', 2 unless -e '/proc/self/status';
	my ($postmaster) = slurp_file($node->data_dir . '/postmaster.pid') =~ /^(\d+)/;

	cmp_ok($touched->($postmaster, ''), '<', 60, 'a start touches neither the cache of partitions nor the memory for keys');
	cmp_ok(
		$touched->('self', q{
			SELECT count(queen.push('small', '1', dedup_key => n::text)) FROM generate_series(1, 10) n;
			DELETE FROM queen.log_partitions WHERE false;
			SELECT queen.push('small', '1'), count(*) FROM queen.status();
			SELECT queen.drop_queue('small');
			CREATE DATABASE brief STRATEGY file_copy;
			DROP DATABASE brief}),
		'<', 32, 'nor do a few pushes, emptying both, and a new database');
}

# ---- costs ----

cmp_ok($descents->($push_all), '<', 50, 'a run of new partitions needs no search for each');
is($descents->($push_all), $width, 'the next push looks up the name, and knows the tail');
is($descents->($push_all), 0, 'from then on, no session searches');
$sql->(q{SELECT queen.configure('wide', '{"compression": "none"}')});
is($descents->($push_all), 0, 'not even after a change of options');

$sql->("SELECT queen.subscribe('wide', 'now', now()::text)");
for my $call (
	"queen.subscribe('wide', 'g', 'latest')", "queen.pop('wide', 'g')",
	"queen.lag('wide', 'g')", "queen.list_groups('wide')",
	"queen.seek_to_end('wide', 'g')", "queen.pop('wide', 'now')",
	"queen.seek_to_end('wide', 'now')", 'queen.collect()')
{
	cmp_ok($descents->("SELECT count(*) FROM $call"), '<', $width / 20, "$call reads ranges");
}
is($sql->("SELECT count(*), min(committed), max(committed) FROM queen.log_cursors"), (2 * $width) . '|3|3', 'all cursors are at the end');

# ---- the keeper ----

$sql->(q{SELECT queen.create_queue('very last', options => '{"retention": "1 second"}'), queen.push('very last', '1')});
my $read = "SELECT idx_tup_read FROM pg_stat_user_indexes WHERE indexrelname = 'log_partitions_log_id_partition_id_idx'";
$node->append_conf('postgresql.conf', "queen.databases = 'postgres'\nqueen.maintain_interval = 1h\nqueen.collect_interval = 1h\n");
$sql->('SELECT pg_stat_reset()');
with_clock(sub { $node->restart });
wait_for_sql($node, "SELECT NOT EXISTS (SELECT FROM queen.list_messages('very last'))", 'retention');
wait_for_sql($node, "SELECT messages = 4 * $width FROM queen.pg_stat_queen_queues WHERE queue = 'wide'", 'a collection');
is($descents->($push_all), 0, 'after a restart, the keeper has cached all names and tails');
is($sql->("SELECT count(*) FROM queen.log_segments WHERE base_offset = 4"), $width, 'and offsets continue');
# a process reports its counts when it exits
$node->append_conf('postgresql.conf', "queen.databases = 'nobody'\nqueen.collect_interval = 0\n");
with_clock(sub { $node->restart });
my $walked = $sql->($read);
ok($walked >= $width && $walked < 1.5 * $width, "after a restart, one walk serves retention and statistics ($walked rows)");

# ---- partitions of all shapes, between those of another queue ----

$sql->(q{
	SELECT queen.subscribe('mixed', 'first'), queen.subscribe('mixed', 'idle');
	DO $$ BEGIN
		SET synchronous_commit = off;
		FOR n IN 1..1200 LOOP
			PERFORM queen.push('mixed', '0', 'p' || n);
			PERFORM queen.push('other', '0', n || '.' || k) FROM generate_series(1, CASE WHEN n BETWEEN 600 AND 640 THEN 30 ELSE n % 2 END) k;
			COMMIT;
		END LOOP;
		FOR round IN 1..40 LOOP
			PERFORM queen.push('mixed', '0', 'p' || n) FROM generate_series(1, 1200) n WHERE n % 50 < 3 OR round < n % 4;
			COMMIT;
		END LOOP;
	END $$});
my $snapshot = background($node);
$snapshot->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
# cursors in later eras, and none at all
$sql->("SELECT count(*) FROM generate_series(1, 1200) n, generate_series(1, 35) k, queen.pop('mixed', 'first', 1, partition => 'p' || n + k * 0, auto_ack => true)
	WHERE n % 100 = 0 OR (n % 3 = 0 AND k = 1)");
# a gap that stays, and one that will be filled
$node->psql('postgres', "BEGIN; SELECT queen.push('mixed', '0', 'p5'); PREPARE TRANSACTION 'lost'");
$sql->("BEGIN; SELECT queen.push('mixed', '\"late\"', 'p9'); PREPARE TRANSACTION 'late'");
$sql->("SELECT queen.push('mixed', '0', 'p5'), queen.push('mixed', '\"after\"', 'p9'); ROLLBACK PREPARED 'lost'");

my $same = sub {
	my ($group, $title) = @_;
	my $columns = 'partition, committed, end_offset, lag, oldest_at, state';

	is($sql->("SELECT $columns FROM queen.lag('mixed', '$group') ORDER BY partition COLLATE \"C\""),
		$sql->("SELECT $columns FROM queen.list_partitions('mixed', 2000, consumer_group => '$group')"), $title);
};
my $behind = sub { return $sql->("SELECT string_agg(partition || ':' || lag, ' ') FROM queen.lag('mixed', '$_[0]') WHERE lag > 0") };

$same->('first', 'a walk finds what a search of each partition finds');
$same->('idle', 'also for a group without cursors');
$sql->("SELECT queen.subscribe('mixed', 'latest', 'latest'), queen.seek_to_end('mixed', 'first'), queen.seek_to_end('mixed', 'idle')");
is($behind->($_), 'p9:2', "group $_ stops before a push that may still commit") for qw(latest first idle);
$sql->("COMMIT PREPARED 'late'");
is($sql->("SELECT string_agg(message::text, ' ') FROM queen.pop('mixed', 'latest', 10, max_partitions => 10, auto_ack => true)"),
	'"late" "after"', 'the first pop finds that, and nothing else');
is($sql->("BEGIN; SELECT count(*) FROM queen.pop('mixed', 'first', 10, auto_ack => true); SELECT queen.seek('mixed', 'first', 0);
	SELECT count(*) FROM queen.lag('mixed', 'first') WHERE committed = -1; COMMIT"), "2\n1200\n1200", 'a seek moves all cursors back');
$snapshot->quit;

# ---- creators ----

my ($one, $two, $gate) = map { background($node) } 1 .. 3;
my $waiting = sub { wait_for_sql($node, "SELECT count(*) = $_[0] FROM pg_locks WHERE NOT granted", $_[1]) };
my $commit = sub { $_[0]->query_until(qr/committing/, "\\echo committing\nCOMMIT;\n") };
my $stored = "SELECT count(DISTINCT p.name), count(*), max(end_offset) FROM queen.log_segments JOIN queen.log_partitions p USING (partition_id)
	JOIN queen.queues q USING (log_id) WHERE q.name =";

$sql->("SELECT queen.push('guessed', '1', '150')");
$sql->("SELECT count(queen.push('guessed', '1', n::text)) FROM generate_series(100, 199) n");
is($sql->("$stored 'guessed'"), '100|101|1', 'a name that exists is found after a run of new ones');

$sql->("SELECT queen.create_queue('raced')");
$gate->query_safe('BEGIN; SELECT queen_test_close_gate()');
$one->query_safe("BEGIN; SELECT count(queen.push('raced', '1', n::text)) FROM generate_series(2, 200, 2) n; NOTIFY gate");
$commit->($one);
$waiting->(1, 'the first creator');
$two->query_safe("BEGIN; SELECT count(queen.push('raced', '2', n::text)) FROM generate_series(1, 200) n");
$commit->($two);
$waiting->(2, 'the second creator');
$gate->query_safe('COMMIT');
$_->query_safe('SELECT 1') for $one, $two;
is($sql->("$stored 'raced'"), '200|300|1', 'two transactions create overlapping sets of partitions');

$one->query_safe("BEGIN; SELECT queen.purge_queue('raced')");
$two->query_safe("BEGIN; SELECT count(queen.push('raced', '3', 'new' || n)) FROM generate_series(1, 50) n");
$commit->($two);
$waiting->(1, 'the creator, for the purge');
$one->query_safe('COMMIT');
$two->query_safe('SELECT 1');
is($sql->("$stored 'raced'"), '50|50|2', 'partitions that a purge has not seen are created again in the new log, after its offsets');

# ---- cached names ----

my $names = "SELECT string_agg(partition || ':' || messages, ' ') FROM queen.list_partitions";

$sql->("SELECT queen.push('renamed', '1', 'a')") for 1 .. 2;
$one->query_safe("BEGIN; UPDATE queen.log_partitions SET name = 'b' WHERE name = 'a'");
$sql->("SELECT queen.push('renamed', '1', 'a')") for 1 .. 2;
$one->query_safe('COMMIT');
$sql->("SELECT queen.push('renamed', '1', 'a')");
is($sql->("$names('renamed')"), 'a:1 b:4', 'a name that was used while SQL changed it is not remembered');
$_->quit for $one, $two, $gate;

$sql->("SELECT queen.drop_queue(q) FROM unnest('{wide,mixed,other,raced}'::text[]) q; SELECT queen.create_queue('expired', options => '{\"retention\": \"1 hour\"}')");
$sql->("SELECT queen.push('expired', '1', 'a')") for 1 .. 3;
for my $days (10, 11, 12)
{
	set_clock($days * 86400);
	$sql->('CALL queen.maintain()');
}
is($sql->("SELECT count(*), ($names('expired')) FROM queen.log_starts WHERE log_start = 9223372036854775807"), '0|', 'nothing is left of an expired partition');
$sql->("SELECT queen.push('expired', '2', 'a')");
is($sql->("$names('expired')"), 'a:1', 'and its name leads to a new one');

# ---- retention ----

$sql->("SELECT queen.push('expired', '3', 'a')");
set_clock(13 * 86400);
$sql->('CALL queen.maintain()');
is($sql->("$names('expired')"), 'a:0', 'retention has emptied the partition');
is($descents->("SELECT queen.push('expired', '4', 'a')"), 0, 'and has left its name and tail in the cache');
is($sql->("SELECT msg_offset, message FROM queen.peek('expired', 'a')"), '5|4', 'offsets continue');

# ---- rows that are copied without triggers ----

my $watcher = background($node);
my $walk = sub {
	my ($number) = @_;

	wait_until(sub { $watcher->query_safe("SELECT walks >= $number AND NOT walking FROM queen_test_retention_watch_step()") eq 't' }, "walk $number");
};
my $copy_partition = sub {
	$sql->("INSERT INTO queen.log_partitions SELECT $_[0], log_id, $_[1], now() FROM queen.queues WHERE name = 'expired'");
};

$sql->("ALTER TABLE queen.$_ DISABLE TRIGGER ALL") for qw(log_partitions log_starts);
$copy_partition->(1000000, "repeat('too long ', 1000)");
$walk->(1);
$copy_partition->(1000001, "'copied'");
$watcher->query_safe("SET queen.partition_expiry = '30 d'");
set_clock(13 * 86400 + 600);
$walk->(2);
$sql->('INSERT INTO queen.log_starts VALUES (1000001, 50, now())');
$sql->("SELECT queen.push('expired', '5', 'copied')");
is($sql->("SELECT msg_offset FROM queen.peek('expired', 'copied')"), 50, 'a later walk caches no tail of a partition that is half copied');
$watcher->quit;

$node->stop;
check_log($node);
done_testing();
