# Looking at jobs beside other sessions: open transactions, rollbacks, limits, absent workers, a standby, and the pages
# that a call reads. The wall clock is stopped, so no lease or delay ends by itself.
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

my $node = with_clock(sub { new_node('seen', streaming => 1, settings => "queen.databases = 'none'\nautovacuum = off\nshared_buffers = 64MB\n") });
stop_clock('wall');
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $list = sub { my ($columns, $arguments) = @_; $sql->("SELECT string_agg(concat_ws(' ', $columns), ', ') FROM queen.list_jobs($arguments)") };
my $why = sub { $list->('message, state, wait_reason', $_[0]) };
my $fill = sub { my ($queue, $n) = @_; $sql->("SELECT count(*) FROM queen.enqueue_batch('$queue', (SELECT jsonb_agg(i ORDER BY i) FROM generate_series(1, $n) i))") };
my $worker = background($node);
my $pid = $worker->query(q{SET application_name = 'mailer'; SELECT pg_backend_pid()});

# ---- consumers and their transactions ----

$sql->(q{SELECT queen.create_queue('mail', 'work', '{"retry_delay": "1 min", "max_delivery_attempts": 2}')});
my $id = $sql->(q{SELECT queen.enqueue('mail', '1', dedup_key => 'one')});
is($why->(q{'mail'}), '1 ready no_consumer', 'nobody consumes');
my $row = "SELECT xmin, xmax, m FROM queen.messages m WHERE message_id = '$id'";
my $before = $sql->($row);
is( $sql->(qq{BEGIN READ ONLY;
		SELECT sum(g.attempts + l.attempts) FROM generate_series(1, 5) n, queen.get_job(left('mail', n + 4), '$id') g, queen.list_jobs(g.queue) l;
		SELECT pg_current_xact_id_if_assigned() IS NULL; ROLLBACK}),
	"0\nt", 'looking five times uses no attempt and no transaction id');
is($sql->($row), $before, '... and leaves the row as it was');

$worker->query(q{BEGIN; SELECT queen.enqueue('mail', '1', dedup_key => 'one')});
is($list->('state, wait_reason, pid', q{'mail'}), "ready open_transaction $pid", 'the open transaction of a duplicate holds the job');
$worker->query(q{COMMIT; BEGIN; SAVEPOINT s; SELECT queen.change_visibility(message_id, receipt, '10 s') FROM queen.dequeue('mail')});
my $holder = 'state, attempts, wait_reason, pid, application_name';
is($list->($holder, q{'mail'}), "running 1 $pid mailer", 'a job that an open transaction has dequeued is running');
is($list->('message', q{'mail', 'ready'}), '', '... and not ready');
advance_clock(60, 'wall');
is($list->("$holder, duration::interval(0)", q{'mail', 'running'}), "running 1 $pid mailer 00:01:00", '... also after its visibility timeout');
$worker->query('ROLLBACK');
is($list->('state, attempts, wait_reason, (wait_until - now())::interval(0)', q{'mail'}), 'ready 1 rolled_back 00:01:00', 'a rollback delays it');
advance_clock(60, 'wall');
is($why->(q{'mail'}), '1 ready next', '... until the delay has passed');
$worker->query(q{BEGIN; SELECT queen.complete(message_id, receipt) FROM queen.dequeue('mail')});
is($list->($holder, q{'mail'}), "running 2 $pid mailer", 'it runs until its completion commits');
$worker->query('ROLLBACK');
is($why->(q{'mail', 'dead'}), '1 dead', 'a job that rollbacks have exhausted is dead before its burial');

$id = $sql->(q{SELECT queen.create_queue('urged', 'work', '{"retry_delay": "1 h"}'); SELECT queen.enqueue('urged', '1')}) =~ s/^\n//r;
$worker->query(q{BEGIN; SELECT count(*) FROM queen.dequeue('urged'); ROLLBACK});
$sql->("SELECT queen.run_job('urged', '$id')");
is($list->('attempts, wait_reason', q{'urged'}), '1 next', 'run_job ends the delay after a rollback');

$id = $sql->(q{SELECT queen.enqueue('gone', '2')});
my $short = background($node);
$short->query(q{SELECT count(*) FROM queen.dequeue('gone', 1, '1 h')});
$worker->query(q{BEGIN; SELECT count(*) FROM pg_stat_activity});
my $reason = qq{SELECT pid IS NULL, wait_reason FROM queen.get_job('gone', '$id')};
is($worker->query($reason), 'f|', 'the receipt names the session of a committed delivery');
$short->quit;
wait_until(sub { $worker->query($reason) eq 't|session_ended' }, 'the end of the session');
pass('... until it ends, also within one transaction of the reader');
$worker->query('COMMIT');

# ---- limits and timers ----

$sql->(q{SELECT queen.create_queue('limited', 'work', '{"max_in_flight_per_key": 1}')});
$sql->(q{SELECT queen.enqueue('limited', '1', key => 'a'), queen.enqueue('limited', '2', key => 'a')});
my $delivery = $worker->query(q{SELECT format('%L, %L', message_id, receipt) FROM queen.dequeue('limited', 1, '1 h')});
$sql->(q{SELECT queen.enqueue('limited', '3', 'low', key => 'b')});
is($why->(q{'limited', 'ready'}), '2 ready max_in_flight_per_key, 3 ready next', 'a key at its limit holds up no other');
$sql->("SELECT queen.complete($delivery)");
is($why->(q{'limited'}), '2 ready next, 3 ready higher_priority', '... and goes on when its job is done');
$sql->(q{SELECT queen.configure('limited', '{"rate_limit": 1, "rate_interval": "1 h"}'); SELECT queen.dequeue('limited', 1, '1 h')});
is( $list->('wait_detail, wait_until > now()', q{'limited', 'ready'}),
	'The queue has reached the rate_limit of 1 in 01:00:00. t', 'a rate says until when');

$id = $sql->(q{SELECT queen.enqueue('later', '1', delay => '1 min')});
advance_clock(60, 'wall');
is($why->(q{'later'}), '1 scheduled no_timer_worker', 'nobody delivers timers');
$sql->('ALTER TABLE queen.messages ADD CONSTRAINT refuse CHECK (false) NOT VALID; SELECT queen.fire_timers(); ALTER TABLE queen.messages DROP CONSTRAINT refuse');
is($list->(q{wait_reason, left(last_error, 5)}, q{'later'}), 'timer_failed 23514', 'a timer fails');
advance_clock(60, 'wall');
$worker->query('BEGIN; SELECT queen.fire_timers()');
is($list->('state, wait_reason, pid', q{'later'}), "scheduled open_transaction $pid", 'a job that is being moved is seen once');
$worker->query('COMMIT');
is($sql->("SELECT state FROM queen.get_job('later', '$id')"), 'ready', '... and keeps its id');

# ---- roles ----

$sql->(q{CREATE ROLE sender; SELECT queen.grant_producer('sender', 'limited'); GRANT CREATE ON SCHEMA public TO sender});
$worker->query(q{SELECT count(*) FROM queen.dequeue('later', 1, '1 h')});
like(($node->psql('postgres', "SET ROLE sender; SELECT queen.get_job('later', '$id')"))[2], qr/permission denied/, 'a producer sees only its queues');
$sql->(q{SELECT queen.grant_producer('sender', 'later')});
$sql->("SET ROLE sender; CREATE VIEW mine AS SELECT j, j.application_name FROM queen.get_job('later', '$id') j");
is($sql->('SET ROLE sender; SELECT application_name FROM mine'), 'mailer', '... and who runs their jobs');
is($sql->('REVOKE SELECT ON pg_stat_activity FROM PUBLIC; SET ROLE sender; SELECT (j).pid, application_name FROM mine'), "$pid|", '... as far as pg_stat_activity would tell it');

# ---- pages that a call reads ----

my $pages = sub {
	my $plan = $sql->("SELECT count(*) FROM $_[0]; EXPLAIN (ANALYZE, BUFFERS, COSTS OFF, TIMING OFF, SUMMARY OFF) SELECT * FROM $_[0]");

	return $plan =~ /shared hit=(\d+)(?: read=(\d+))?/ ? $1 + ($2 // 0) : die $plan;
};
my %cost;
foreach my $n (200, 5000)
{
	my $all = "(SELECT jsonb_agg(i) FROM generate_series(1, $n) i)";

	$sql->(qq{
		SELECT queen.create_queue('q$n', 'work', '{"keep_finished": "1 day"}');
		SELECT count(*) FROM generate_series(1, 4) n, queen.enqueue_batch('q$n', $all, key => 'bulk' || n);
		SELECT count(queen.complete(message_id, receipt)) FROM queen.dequeue('q$n', $n);
		SELECT count(queen.fail(message_id, receipt)) FROM queen.dequeue('q$n', $n);
		SELECT count(*) FROM generate_series(1, $n / 100) n, queen.dequeue('q$n', 100, interval '1 h' + n * interval '1 s');
		SELECT count(queen.schedule('q$n', n::text, '0', delay => '1 h')) FROM generate_series(1, $n) n;
		SELECT queen.enqueue('q$n', '0', key => 'rare');
		VACUUM queen.messages});
	foreach my $state (qw(ready running scheduled dead completed))
	{
		my ($last, $after) = split /\|/, $sql->(qq{
			SELECT message_id, resume_after FROM queen.list_jobs('q$n', '$state', max_rows => $n - 20) WITH ORDINALITY ORDER BY ordinality DESC LIMIT 1});

		$cost{"get_job, $state"}{$n} = $pages->("queen.get_job('q$n', '$last')");
		$cost{"the first page, $state"}{$n} = $pages->("queen.list_jobs('q$n', '$state', max_rows => 10)");
		$cost{"the last page, $state"}{$n} = $pages->("queen.list_jobs('q$n', '$state', after => '$after', max_rows => 10)");
	}
	$cost{'a key'}{$n} = $pages->("queen.list_jobs('q$n', 'ready, running', key => 'rare')");

	# Each state has five jobs that are due before all others, and five after them.
	my %hide = (running => 'change_visibility', retrying => 'retry', scheduled => 'postpone');
	foreach my $state (sort keys %hide)
	{
		my $hidden = sub {
			my ($how, $count, $time) = @_;
			return qq{SELECT queen.enqueue('$state$n', '0') FROM generate_series(1, $count);
				SELECT queen.$hide{$how}(message_id, receipt, '$time') FROM queen.dequeue('$state$n', $count, '1 h');};
		};

		$sql->(join('', map({ $hidden->($state, 5, $_) } '1 h', '3 h'), map({ $hidden->($_, $n, '2 h') } grep { $_ ne $state } keys %hide))
			  . 'VACUUM queen.messages');
		$cost{"$state jobs among those of other states"}{$n} = $pages->("queen.list_jobs('$state$n', '$state')");
		is($sql->("SELECT count(*) FROM queen.list_jobs('$state$n', '$state')"), 10, "$state jobs are found among $n of each other state");
	}
}
is( $sql->(q{SELECT string_agg(state, ' ' ORDER BY n) FROM (
		SELECT state, ordinality AS n, lag(state) OVER (ORDER BY ordinality) AS before
		FROM queen.list_jobs('retrying200', 'running, retrying', max_rows => 1000) WITH ORDINALITY) j WHERE state IS DISTINCT FROM before}),
	'retrying running retrying', 'hidden jobs of several states are listed in the order of their times');
cmp_ok($cost{$_}{5000}, '<=', 2 * $cost{$_}{200}, "$_: no more pages in a large queue") foreach sort keys %cost;

my $snapshot = background($node);
$fill->('drained', 10010);
$snapshot->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
$worker->query(q{BEGIN; SELECT count(*) FROM queen.dequeue('drained')});
$sql->(q{SELECT count(queen.complete(message_id, receipt)) FROM queen.dequeue('drained', 10000)});
cmp_ok(2 * $pages->(q{queen.list_jobs('drained', max_rows => 5)}), '<', $pages->(q{queen.list_jobs('drained', containing => '0')}), 'under a held snapshot, a page starts behind the finished jobs');
is($list->('message, state', q{'drained', max_rows => 100}) =~ s/\d+ ready, //gr, '1 running', '... and still finds what an open transaction runs');
is($why->(q{'drained', containing => '1'}), '1 running', '... as does a search');
$snapshot->quit;

# ---- a standby ----

$sql->(q{SELECT queen.enqueue('limited', '4', 'high'), queen.configure('limited', '{"rate_limit": "off"}');
	SELECT queen.cancel_job('limited', message_id) FROM queen.dequeue('limited', 1, '1 s')});
advance_clock(2, 'wall');
is($why->(q{'limited', 'cancelled'}), '4 cancelled', 'a cancelled job is not ready when its lease ends');
$node->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'base', has_streaming => 1);
with_clock(sub { $standby->start });
$node->wait_for_catchup($standby, 'replay', $node->lsn('flush'));
foreach my $queue (qw(q200 drained limited))
{
	my $jobs = "SELECT l.message_id, g.state, g.attempts FROM queen.list_jobs('$queue', max_rows => 2000) l, queen.get_job('$queue', l.message_id) g ORDER BY 1";

	is($standby->safe_psql('postgres', $jobs), $sql->($jobs), "a standby shows the same jobs of $queue");
}

$worker->quit;
check_log($_) foreach $node, $standby;
$_->stop foreach $standby, $node;
done_testing;
