# A session remembers the indexes of the tables that it writes. It must notice those that others build, rebuild and drop.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('indexes', settings => "queen.databases = 'none'\nautovacuum = off\nfsync = off\n");
my ($writer, $builder, $old) = map { background($node) } 1 .. 3;

# Leaves one more message ready, and one more in flight.
sub write_rows
{
	$writer->query_safe(q{SELECT FROM queen.enqueue_batch('q', '[1, 2]'); SELECT FROM queen.dequeue('q', 1, '1 h')});
	return;
}

# Rows are written after the build has read the table for the last time, so they are in the index only if the writer adds them.
sub write_during
{
	my ($command) = @_;

	write_rows();
	$old->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
	$builder->query_until(qr/started/, "\\echo started\n$command;\n");
	wait_for_sql($node, q{SELECT count(*) = 1 FROM pg_stat_progress_create_index WHERE phase = 'waiting for old snapshots'}, $command);
	write_rows();
	$old->query_safe('COMMIT');
	$builder->query_safe('');
	write_rows();
	return;
}

sub is_complete
{
	my ($index, $condition, $what) = @_;
	my $count = "SELECT count(*) FROM queen.messages WHERE $condition";
	my $by_index = "SET enable_seqscan = off; SET enable_bitmapscan = off;";

	like($node->safe_psql('postgres', "$by_index EXPLAIN $count"), qr/using $index /, "$what is used");
	is($node->safe_psql('postgres', "$by_index $count"), $node->safe_psql('postgres', "SET enable_indexscan = off; SET enable_bitmapscan = off; $count"), '… and has every row');
	return;
}

write_during('CREATE INDEX CONCURRENTLY attempted ON queen.messages (enqueued_at) WHERE delivery_attempts > 0::smallint');
is_complete('attempted', q{delivery_attempts > 0::smallint AND enqueued_at > '2000-01-01'}, 'a new partial index');

write_during('CREATE INDEX CONCURRENTLY computed ON queen.messages ((delivery_attempts + 1))');
is_complete('computed', 'delivery_attempts + 1 > 0', 'a new index on an expression');

write_during('REINDEX INDEX CONCURRENTLY queen.messages_ready_idx');

$builder->query_safe('DROP INDEX CONCURRENTLY queen.attempted');
$builder->query_safe('DROP INDEX CONCURRENTLY queen.computed');
write_rows();
is($writer->query_safe(q{SELECT count(*) FROM queen.dequeue('q', 100)}), 10, 'every message is found after indexes were rebuilt and dropped');

$_->quit for $writer, $builder, $old;
check_log($node);
done_testing();
