# A worker keeps its leases while it may be alive, and loses them soon when its socket breaks. Reports wait for no row.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use AppWorkers;
use Queen;
use Test::More;
use Workers;

my $node = workers_node('worker_leases');

# The hours for which the jobs and partitions are leased: 6 in full, and 1 when cut.
sub hours
{
	return sql(q{
		SELECT string_agg(ceil(extract(epoch FROM ends - clock_timestamp()) / 3600)::text, ' ' ORDER BY ends)
		FROM (SELECT visible_until FROM queen.list_jobs('jobs', 'running') UNION ALL SELECT lease_until FROM queen.log_cursors) l (ends)});
}
sub until_hours { my ($hours, $what) = @_; ok(wait_until(sub { hours() eq $hours }, $what), $what); }
sub statuses { return join ' ', map { $_->{status} } @{ $_[0]{answers} }; }

sql(q{
	SELECT queen.create_queue('jobs', 'work', '{"visibility_timeout": "1 h", "worker_timeout": "6 h", "max_in_flight": 3}'), queen.enqueue_array('jobs', '{1, 2, 3, 4}');
	SELECT queen.create_queue('log', 'log', '{"lease_time": "1 h", "worker_timeout": "6 h"}'), queen.push('log', '1', 'p')});

my $worker = new_worker({ host => 'web1', version => '9.9', slots => 4, sources => [ { queue => 'jobs' }, { queue => 'log', group => 'g' } ] });
my $other = new_worker();
my @held = (take($worker, 'jobs', 2), take($worker, 'log/g', 1));
my @others = take($other, 'jobs', 10);

is(hours(), '6 6 6 6', 'leases last for worker_timeout, and a goodbye does not cut them');
is(seen($worker, 'host, version, slots, queues, state, held, jsonb_array_length(holds)'), 'web1|9.9|4|{jobs,log}|working|3|3', 'the view shows the worker');

my $wait = start_wait($worker);
sql(q{SELECT pg_terminate_backend(pid, 180000) FROM pg_stat_activity WHERE query LIKE 'CALL%'});
$wait->{run}->finish;
is(seen($worker, 'state'), 'working', 'a session that the server ends does not count as a death');

kill_wait(start_wait($worker));
until_hours('1 1 1 6', 'a broken socket cuts the leases of that worker only');
is(seen($worker, 'state'), 'gone', 'the view says so');
is(scalar take($other, 'jobs', 10), 0, 'its jobs still count for the limit');
is(statuses(report($worker, [ on('extend', @held) ])), 'held held held', 'a worker that is alive after all still has them');
is(hours(), '6 6 6 6', 'and its heartbeat restores them');

$wait = start_wait($worker);
$node->stop('immediate');
$wait->{run}->finish;
$node->start;
come($node, 'postgres', 'after a crash of the server');
is(hours(), '6 6 6 6', 'the leases outlast it');
ok(report($worker, [ on('extend', @held) ])->{declare}, 'the worker is asked to declare itself again');
declare($worker, {}, { repeat => \1 });
report($other, [ on('extend', @others) ]);
declare($other, {}, { repeat => \1 });

my $locker = background($node);
$locker->query_safe("BEGIN; SELECT queen.complete('$held[0]{id}', '$held[0]{lease}'), queen.ack('$held[2]{lease}')");
is(statuses(report($worker, [ on('extend', @held) ])), 'locked held locked', 'a heartbeat waits for no row');
is(statuses(report($worker, [ on('complete', @held) ])), 'locked done locked', 'nor does an outcome');
$locker->query_safe(q{ROLLBACK; BEGIN; SELECT queen.create_queue('new', 'work')});
is(statuses(report($worker, [ { %{ (on('complete', $held[0]))[0] }, send => '[{"queue": "new", "message": 1}]' }, on('complete', $held[2]) ])),
	'locked done', 'nor what it sends');
ok(!declare(new_worker(), { sources => [ { queue => 'new' }, { queue => 'free' } ] })->{done}, 'nor a declaration');
is(sql(q{SELECT kind FROM queen.describe_queues('free')}), 'work', 'which does what it can');

my ($unstarted) = on('extend', take($worker, 'jobs', 1));
report($worker, [ { %$unstarted, started => \0 } ]);
$locker->query_safe("ROLLBACK; BEGIN; SELECT queen.complete('$held[0]{id}', '$held[0]{lease}')");
$wait = start_wait($other, 'jobs', 1);
kill_wait(start_wait($worker));
push @others, @{ finish_wait($wait)->{deliveries} };
is("@{ $others[1] }{qw(id attempt)}", "$unstarted->{id} 1", 'a job that had not started goes to a waiting worker, and has used no attempt');
$locker->query_safe('ROLLBACK');
$locker->quit;
until_hours('1 6 6', 'a row that was locked is cut later');

report($other, [ on('complete', @others, $held[0]) ]);
sql(q{SELECT queen.enqueue_array('jobs', '{5, 6}'), queen.push('log', '2', 'p')});
take($other, @$_) foreach [ 'jobs', 1, { take => 1 } ], [ 'jobs', 1, { take => 2 } ], [ 'log/g', 1, { take => 3 } ];
report($other, [], { unanswered => [ 2 .. 99 ] });
until_hours('6', 'what unanswered takes have taken is given back');
is(join(' ', map { $_->{attempt} } take($other, 'jobs', 1), take($other, 'log/g', 1)), '1 1', 'it has used no attempt');

sql(q{SELECT queen.enqueue('again', '1')});
foreach my $take (101, 102)
{
	take($other, 'again', 1, { take => $take });
	report($other, [], { unanswered => [$take] });
	wait_for_sql($node, q{SELECT count(*) = 0 FROM queen.list_jobs('again', 'running')}, 'the job to be given back');
}
is(sql(q{SELECT state FROM queen.messages JOIN queen.queues USING (log_id) WHERE name = 'again'}), 'READY', 'and keeps its place each time');

sql(q{SELECT queen.configure('jobs', '{"worker_timeout": 0}'), queen.enqueue('jobs', '7')});
is((take($other, 'jobs', 1))[0]{lease_ms}, 3600_000, 'with a worker_timeout of 0, a lease lasts for visibility_timeout');
is(sql('SELECT * FROM queen.verify()'), '', 'the counts are right');
check_log($node);

done_testing();
