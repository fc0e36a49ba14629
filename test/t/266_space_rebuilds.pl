# The compactor drops what an interrupted rebuild has left, and does not disturb a rebuild that an administrator runs.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(sleep));    # it meets the compactor at chosen points

my $node = new_node('space_rebuilds', settings => "autovacuum = off\nwal_receiver_status_interval = 60\nqueen.maintain_interval = 1\n");
my ($reader, $writer, $admin) = map { background($node) } 1 .. 3;
my $rebuild = 'REINDEX INDEX CONCURRENTLY queen.messages_ready_idx';

sub waits { wait_for_sql($node, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = '$_[0]' AND wait_event = '$_[1]')", "a $_[0] to wait") }

$reader->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
$node->psql('postgres', "SET lock_timeout = 200; $rebuild");
wait_for_sql($node, q{SELECT pg_stat_get_vacuum_count('queen.messages'::regclass) > 0}, 'the compactor to begin');

# the administrator gets the table while the compactor waits for the reader
$writer->query_safe('BEGIN; LOCK queen.messages IN ROW EXCLUSIVE MODE');
$admin->query_until(qr/sent/, "\\echo sent\n$rebuild;\n");
waits('client backend', 'virtualxid');
$reader->quit;
waits('queen compactor', 'relation');
$writer->quit;
is(($admin->query('\echo :SQLSTATE'))[0], '00000', 'a rebuild succeeds while the compactor waits for its table');

wait_for_sql($node, 'SELECT count(*) = 0 FROM pg_index WHERE NOT indisvalid', 'the invalid index to be dropped');

# The same the other way round. Dropping an index waits for the writer, so the administrator arrives meanwhile.
$writer = background($node);
$writer->query_safe('BEGIN; LOCK queen.job_keys IN ROW EXCLUSIVE MODE');
$node->psql('postgres', 'SET lock_timeout = 200; REINDEX TABLE CONCURRENTLY queen.job_keys');
waits('queen compactor', 'virtualxid');
$admin->query_until(qr/sent/, "\\echo sent\nREINDEX TABLE CONCURRENTLY queen.job_keys;\n");
waits('client backend', 'relation');
$writer->quit;
is(($admin->query('\echo :SQLSTATE'))[0], '00000', 'a rebuild succeeds after it has waited for the compactor');

$admin->quit;
$node->stop;
check_log($node);
done_testing;
