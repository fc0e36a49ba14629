# The keeper records the minute under way when the server stops, but no lock holds the shutdown up.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(sleep));

# With rare collections, the keeper is idle when it is told to stop.
my $node = new_node('last_minute', settings => "max_prepared_transactions = 1\nqueen.collect_interval = 1d\n");

wait_for_sql($node, q{SELECT added IS NOT NULL FROM queen.throughput(period => '1 minute')}, 'the first minute');
$node->safe_psql('postgres', q{SELECT queen.push('log', '1'); SELECT queen.ack(lease) FROM queen.pop('log', 'group');
	SELECT pg_sleep(1);    -- the keeper's other tasks end
	BEGIN; LOCK queen.log_groups; PREPARE TRANSACTION 'holder'});
ok($node->stop('fast', fail_ok => 1), 'the server stops beside a prepared lock on the groups');
done_testing;
