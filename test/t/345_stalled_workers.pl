# A commit that waits for a standby ends when its worker has given it up, and the worker's outcome stays unconfirmed.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use AppWorkers;
use Clock;
use Queen;
use Test::More;

my $node = with_clock(sub {
	workers_node('stalled_workers',
		settings => "wal_level = replica\nmax_wal_senders = 1\nsynchronous_commit = local\nsynchronous_standby_names = away");
});
my $worker = new_worker({ sources => [ { queue => 'jobs' } ] });
my $waiting = q{FROM pg_stat_activity WHERE (wait_event = 'SyncRep' OR wait_event_type = 'Lock')};

sub stalled { return sql("SELECT string_agg(application_name, ' ' ORDER BY application_name) $waiting"); }

sub stall
{
	my ($name, @statements) = @_;
	my $run = IPC::Run::start([ 'psql', '-Xq', '-d', $node->connstr('postgres') . " application_name=$name",
		map { ('-c', $_) } 'SET synchronous_commit = on', @statements ], '<', \undef, '>', \my $out, '2>', \my $err);

	wait_for_sql($node, "SELECT count(*) = 1 $waiting AND application_name = '$name'", "the commit of $name to stall");
	return $run;
}

sub reporting { return "SELECT queen.worker_report('$_[0]', " . AppWorkers::json($_[1]) . ')'; }

sql(q{SELECT queen.enqueue('jobs', '1'), queen.enqueue('more', '1'); CREATE TABLE orders ()});
stop_clock('wall');

my $other = new_worker();
my @outcome = on('complete', take($worker, 'jobs', 1));
my @others = on('complete', take($other, 'more', 1));
my @runs = (
	stall('abandoned', reporting($worker, \@outcome)),
	stall('other', reporting($other, \@others)),
	# a pooler has passed this session on
	stall('shop', reporting($worker, []), 'INSERT INTO orders DEFAULT VALUES'));

advance_clock(20, 'wall');
is(report($worker, \@outcome)->{answers}[0]{status}, 'locked', 'a commit may stall for a while');
advance_clock(10, 'wall');
report($worker, []);
ok(!$runs[0]->finish, 'after its deadline, the next call of its worker ends it');
wait_for_sql($node, q{SELECT count(*) = 0 FROM pg_stat_activity WHERE application_name = 'abandoned'}, 'its session to end');
is(stalled(), 'other shop', 'but no commit of another worker or client');

my $locker = background($node);
$locker->query_safe('SELECT pg_advisory_lock(1)');
my $take = stall('take', "SELECT pg_advisory_lock(1) FROM queen.worker_take('$worker', '{jobs}')");
advance_clock(30, 'wall');
report($worker, []);
ok(!$take->finish, 'the same goes for a call that waits for a lock');
my @takes = map { stall("take$_", "SELECT pg_advisory_lock(1) FROM queen.worker_report('$worker', NULL)") } 1 .. 3;
advance_clock(3, 'wall');
report($worker, []);
ok(!$takes[0]->finish, 'and sooner for the oldest of three');
$locker->quit;
ok($_->finish, 'but not for the others') foreach @takes[ 1, 2 ];

push @runs, stall('repeated', reporting($worker, \@outcome));
is(stalled(), 'other repeated shop', 'the repeated outcome waits for the standby too');
sql(q{ALTER SYSTEM SET synchronous_standby_names = ''});
$node->reload;
resume_clock('wall');
ok($runs[-1]->finish, 'and is answered when the stall ends');
$_->finish foreach @runs[ 1, 2 ];

done_testing();
