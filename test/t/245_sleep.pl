# An idle database holds no process. Its statistics stay true, and a commit wakes it.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use Queen;
use Sleep;
use Test::More;

my ($node, $session) = start_sleepy_node('sleep');
my $launches = q{SELECT max(state_since) FROM queen.pg_stat_queen_workers WHERE worker <> 'launcher'};

ask(q{SELECT queen.subscribe('events', 'billing'), queen.create_queue('empty', 'work'); CREATE TABLE orders (id int)});
pass_time(61);
ask(q{SELECT count(queen.enqueue('jobs', '1')) FROM generate_series(1, 3)});
fall_asleep();
is(ask(q{SELECT string_agg(backend_type, ',') FROM pg_stat_activity WHERE backend_type LIKE 'queen%'}), 'queen launcher', 'only the launcher runs');

my $before = ask($launches);

foreach (1 .. 5)
{
	pass_time(70);
	ask(q{SELECT queen.pop('events', 'billing'); SELECT queen.dequeue('empty'); INSERT INTO orders VALUES (1); SELECT queen.list_problems()});
}
pass_time(600);
is(ask(q{SELECT ready, oldest_ready_age > 950, collected_at >= now() FROM queen.pg_stat_queen_queues WHERE queue = 'jobs' AND priority = 'medium'}),
	'3|t|t', 'the backlog is current, and has aged');
is(ask('SELECT snapshot_age < 120 FROM queen.pg_stat_queen_collector'), 't', 'the collection is too young for an alert');
is(ask(q{SELECT string_agg(DISTINCT state, ',') FROM queen.pg_stat_queen_workers}), 'running', 'the state of the workers raises none either');
is(ask(q{SELECT string_agg(code, ',') FROM queen.list_problems()}), 'no_consumer', 'the only problem is that of the queue');

my $minutes = q{SELECT count(added), sum(added), min(backlog), count(DISTINCT oldest_age) FROM queen.throughput('jobs', period => '12 min')};

is(ask($minutes), '12|0|3|12', 'the throughput has no gap');
is(ask($launches), $before, 'empty polls, monitoring and other tables start no worker');

ask(q{SELECT queen.enqueue('jobs', '1')});
ok(eventually(q{SELECT sum(ready) = 4 FROM queen.pg_stat_queen_queues WHERE queue = 'jobs'}), 'a commit wakes the database');
# a single step could skip a whole minute, which the keeper would rightly leave empty
pass_time($_) foreach 31, 30;
like(ask($minutes), qr/^12\|1\|3\|/, 'the minutes of sleep are kept, and the first job after them counts');

ask(q{SELECT queen.enqueue('later', '1', delay => '10 min')});
fall_asleep();
pass_time(ask('SELECT extract(epoch FROM deliver_at - now()) FROM queen.log_timers'));
ok(eventually('SELECT count(*) = 0 FROM queen.log_timers'), 'a timer wakes it');

foreach my $jump ([ 7200, 'forward by 7200 s' ], [ 0, 'back by 7200 s' ])
{
	set_clock($jump->[0]);
	advance_clock(5);
	kill 'USR1', ask(q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'queen launcher'});
	ok($node->wait_for_log(qr/the system clock has jumped $jump->[1]/), "a jump of the clock $jump->[1] is logged");
}

$session->quit;
check_log($node);
done_testing();
