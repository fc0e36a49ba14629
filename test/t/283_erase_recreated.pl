# The extension is recreated between two steps of queen.erase.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Queen;
use Test::More;

my $node = new_node('recreated', settings => "queen.databases = 'nobody'\nautovacuum = off\n");
my ($locker, $eraser, $dropper) = map { background($node) } 1 .. 3;
my $waiting = sub { wait_for_sql($node, "SELECT count(*) = $_[0] FROM pg_locks WHERE NOT granted", 'a wait') };

$locker->query_safe(q{SELECT queen.push('q', '1', 'a'); BEGIN; SELECT queen_test_lock_partition(partition_id) FROM queen.log_partitions});
$eraser->query_until(qr/sent/, "\\echo sent\nCALL queen.erase('q', partition => 'a');\n");
$waiting->(1);
$dropper->query_until(qr/sent/, "\\echo sent\nBEGIN; DROP EXTENSION queen CASCADE; CREATE EXTENSION queen; COMMIT;\n");
$waiting->(2);
$locker->query_safe('COMMIT');
is($eraser->query('\echo :SQLSTATE'), "1\n00000", 'the call returns what it has erased');

$_->quit for $locker, $eraser, $dropper;
check_log($node);
done_testing();
