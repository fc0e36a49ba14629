# A waiting job holds no place under a limit, and is subject to limits and pauses when it goes on.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Queen;
use Test::More;

my $node = new_node('flow_limits');

sub sql { return $node->safe_psql('postgres', $_[0]) }
sub take { return sql(q{SELECT format('%L, %L', message_id, receipt) FROM queen.dequeue('jobs', 10, '1 h')}) }

sql(q{SELECT queen.create_queue('jobs', 'work', '{"max_in_flight": 1, "max_in_flight_per_key": 1, "rate_limit": 3, "rate_interval": "1 h"}')});

my $id = sql(q{SELECT queen.enqueue('jobs', '"parent"', key => 'k')});
my $job = "queen.get_job('jobs', '$id')";
my $parent = take();

sql(qq{SELECT queen.enqueue_children($parent, 'parts', '[{"message": "child", "key": "k"}]')});
is(take(), '', 'a running parent holds its place');
is(sql("SELECT outcome FROM queen.await_step($parent, 'parts')"), 'waiting', 'it waits');

my $child = take();

isnt($child, '', '... and its child gets the place');
sql("SELECT queen.pause('jobs'), queen.complete($child)");
wait_until(sub { sql("SELECT wait_reason FROM $job") eq 'paused' }, 'the parent to wake');
is(take(), '', 'a pause holds back a job that has woken');
sql(q{SELECT queen.resume('jobs')});
like($parent = take(), qr/$id/, 'it goes on afterwards');
sql("SELECT queen.await_step($parent, 'go'); SELECT queen.signal_job('jobs', '$id', 'go')");
is(take() . sql("SELECT wait_reason FROM $job"), 'rate_limit', 'each resumption counts towards a rate');

$id = sql(q{SELECT queen.enqueue('steps', '1')});
is(sql("SELECT count(queen.signal_job('steps', '$id', i::text)) FROM generate_series(1, 10000) i"), 10000, 'a job can have 10,000 steps');
like(($node->psql('postgres', "SELECT count(queen.signal_job('steps', '$id', i::text)) FROM generate_series(10001, 11000) i"))[2],
	qr/cannot have more than 10000 steps/, '... and not many more');

$node->stop;
check_log($node);
done_testing;
