# The cleanup of dropped queues goes on although each step's time is over before its first row.
# tier: quick
use strict;
use warnings;

use Clock;
use Queen;
use Test::More;

turn_off(qw(cleanup));    # the test runs it by hand

my $node = with_clock(sub { new_node('slow', settings => "autovacuum = off\nqueen.databases = none\n") });
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };

$sql->("SELECT queen.push('log', '1'), queen.enqueue('work', '1'), queen.enqueue('work', '2')");
$sql->("SELECT queen.drop_queue('log'), queen.drop_queue('work')");
wait_for_sql($node, 'SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_xmin IS NOT NULL AND pid <> pg_backend_pid()', 'snapshots to end');

# a step has 50 ms
tick_clock(0.1, 'wall');
$sql->('CALL queen.maintain()');
resume_clock('wall');
is($sql->('SELECT count(*) FROM queen.log_segments'), '0', 'one call deletes the segments of a dropped log queue');
is($sql->('SELECT count(*) FROM queen.messages'), '0', '… and the messages of a dropped work queue');
check_log($node);

done_testing();
