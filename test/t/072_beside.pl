# Beside the caller's other work: ids after a crash, other servers' commits, settings that other libraries change, waits that are no long transactions.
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

my $node = new_node('beside', settings => "autovacuum = off\nqueen.databases = 'none'\nqueen.wait_poll_interval = 1h\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };

# ---- ids: what a crash takes back of a sequence was never drawn ----

my $ids = 'SELECT count(*) || \' \' || count(DISTINCT partition_id) || \' \' || max(partition_id) FROM queen.log_partitions';
my $push = sub { my ($from, $to) = @_; $sql->(join('; ', map { "SELECT queen.push('ids', '1', 'p$_')" } $from .. $to)) };

$push->(1, 3);
is($sql->($ids), '3 3 3', 'ids without a gap');
$sql->('CHECKPOINT');
# the checkpoint has the sequence as it was, and of this one nothing is written but WAL
$push->(4, 4);
kill_and_revive($node, 0);
cmp_ok($sql->('SELECT last_value FROM queen.partition_ids'), '>=', 4, 'a crash takes back none that was drawn after the checkpoint');
$push->(5, 5);
# more than are written to WAL at once
$push->(6, 75);
kill_and_revive($node, 0);
$push->(76, 76);
my @ids = split /\n/, $sql->("SELECT partition_id FROM queen.log_partitions ORDER BY substr(name, 2)::int");
is(scalar(grep { $ids[$_] <= $ids[ $_ - 1 ] } 1 .. $#ids), 0, 'ids ascend over crashes') or diag("@ids");

# ---- other servers: what fails in queen fails before they commit ----

SKIP:
{
	skip 'not available: postgres_fdw', 6 unless $sql->(q{SELECT count(*) FROM pg_available_extensions WHERE name = 'postgres_fdw'});
	my ($host, $port) = ($node->host, $node->port);

	$node->safe_psql('postgres', 'CREATE DATABASE remote');
	$node->safe_psql('remote', 'CREATE TABLE paid (id int)');
	$sql->(qq{
		CREATE EXTENSION postgres_fdw;
		CREATE SERVER remote FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '$host', port '$port', dbname 'remote');
		CREATE USER MAPPING FOR CURRENT_USER SERVER remote;
		CREATE FOREIGN TABLE paid (id int) SERVER remote;
		SELECT queen.create_queue('payments', options => '{"dedup": "error"}');
	});
	my $other = background($node);
	my $id = 0;
	# the session's first use of postgres_fdw comes after the push, and then before it
	foreach my $order ('the push first', 'the push first, again', 'the push last')
	{
		$id++;
		my @steps = ("SELECT queen.push('payments', '$id', dedup_key => 'k$id');", "INSERT INTO paid VALUES ($id);");
		@steps = reverse @steps if $order =~ /last/;
		$other->query("BEGIN; @steps");
		$sql->("SELECT queen.push('payments', '\"other\"', dedup_key => 'k$id')");
		$other->query('COMMIT');
		is($node->safe_psql('remote', "SELECT count(*) FROM paid WHERE id = $id"), '0', "$order: the other server has rolled back with the push");
		$other->query("BEGIN; INSERT INTO paid VALUES (-$id); SELECT queen.push('payments', '$id', dedup_key => 'mine$id'); COMMIT");
		is($node->safe_psql('remote', "SELECT count(*) FROM paid WHERE id = -$id"), '1', '… and commits with the next one');
	}
	$other->quit;
}

# ---- a wait is no long transaction ----

with_clock(sub { $node->restart });
{
	my $timeout = $node->pg_version >= 17 ? "SET transaction_timeout = '1 h';" : '';
	my $waiter = background($node);
	my $pid = $waiter->query('SELECT pg_backend_pid()');

	$waiter->query_until(qr/waiting/, "$timeout\\echo waiting\nCALL queen.wait('nothing', timeout => '1 h');\n\\echo 'it is over'\n");
	wait_for_sql($node, "SELECT count(*) = 1 FROM pg_stat_activity WHERE query LIKE 'CALL queen.wait(%' AND wait_event_type = 'Extension'", 'the waiter to sleep');
	is($sql->("SELECT xact_start FROM pg_stat_activity WHERE query LIKE 'CALL queen.wait(%'"), '', 'who waits has no transaction that ages');
	# on SIGALRM a backend fires the timeouts that are over by the wall clock
	set_clock(2 * 3600);
	kill 'ALRM', $pid;
	$sql->("SELECT queen.push('nothing', '1')");
	$waiter->query_until(qr/it is over/, '');
	is($waiter->query("SELECT xact_start = now() FROM pg_stat_activity WHERE pid = pg_backend_pid()"), 't', '… and goes on in the same session');
	$waiter->quit;
}

# ---- a library that is preloaded after queen raises max_worker_processes ----

my $sizes = q{SELECT string_agg(name || ' ' || size, ', ' ORDER BY name) FROM pg_shmem_allocations WHERE name IN ('queen workers', 'queen roster')};

$node->append_conf('postgresql.conf', 'max_worker_processes = 1000');
$node->restart;
my $wanted = $sql->($sizes);
like($wanted, qr/^queen roster \d+, queen workers \d+$/, 'two areas depend on max_worker_processes');
$node->append_conf('postgresql.conf', "max_worker_processes = 8\nqueen_test.max_worker_processes = 1000\nshared_preload_libraries = 'queen, queen_test'");
$node->restart;
is($sql->("SELECT count(*) FROM pg_settings WHERE name = 'max_worker_processes' AND setting = '1000'"), '1', 'another library has raised max_worker_processes');
is($sql->($sizes), $wanted, '… and queen has the shared memory that this takes');

check_log($node);
done_testing();
