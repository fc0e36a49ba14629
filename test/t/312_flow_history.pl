# Random flows through killed processes, crashes and a failover: the rules of test/soak/flows.sql hold, and no job waits forever.
# SEED=1 decides the graphs and the order of the faults, and ROUNDS=1 how often each fault happens.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use List::Util qw(shuffle);
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(cleanup));    # the test runs it by hand

my $node = new_node('flow_history', streaming => 1,
	settings => "restart_after_crash = on\nmax_worker_processes = 40\nshared_buffers = 16MB\nwal_keep_size = 256MB\njit = off");
my @nodes = ($node);
my $findings = q{ANALYZE flowed.jobs, flowed.links, flowed.seen, flowed.effects; TABLE flowed.violations LIMIT 10;
	SELECT * FROM queen.verify() WHERE item = 'flow'};
my @to_meet = ((map { "need $_" } qw(completed cancelled deleted dead)),
	'children ended', 'race signalled', 'race timed_out', 'sender too_late', 'retried', 'excused');

sub sql { return $node->safe_psql('postgres', $_[0], timeout => $PostgreSQL::Test::Utils::timeout_default); }
sub process { my ($which) = @_; return wait_until(sub { sql("SELECT pid FROM pg_stat_activity WHERE $which ORDER BY random() LIMIT 1") }, $which); }
sub terminate { return sql('SELECT pg_terminate_backend(' . process($_[0]) . ')'); }

sub await_progress
{
	return wait_for_sql($node, 'SELECT count(*) >= 30 + ' . sql('SELECT count(*) FROM flowed.done') . ' FROM flowed.done', 'progress');
}

sub start_load
{
	my ($sends) = @_;

	return load($node, '-c 6 -R 400 --random-seed ' . int(rand(1e9)),
		turn => "\\set seed random(0, 999999999)\nCALL flowed.take_turn(:seed / 1e9, $sends);");
}

my %faults = (
	'terminated sessions' => sub { terminate(q{query LIKE 'CALL flowed%' AND state = 'active'}) foreach 1 .. 4 },
	'terminated handlers' => sub { terminate(q{backend_type = 'queen handler' AND state = 'active'}) foreach 1 .. 6 },
	'a terminated pulse' => sub { terminate(q{backend_type = 'queen pulse'}); await_progress() },
	'cleanups' => sub { sql('CALL queen.maintain(); VACUUM queen.job_steps, queen.job_links, queen.job_news') foreach 1 .. 5 },
	'kill -9 of the pulse' => sub { kill_and_revive($node, process(q{backend_type = 'queen pulse'})) },
	'kill -9 of the postmaster' => sub { kill_and_revive($node, 0) },
	'a failover that loses commits' => sub {
		my $standby = PostgreSQL::Test::Cluster->new('flow_history_' . @nodes);

		$node->backup('backup');
		$standby->init_from_backup($node, 'backup', has_streaming => 1);
		$standby->start;
		await_progress();
		$standby->stop;
		await_progress();
		$node->stop('immediate');
		$standby->start;
		($node = $standby)->promote;
		push @nodes, $node;
	});

sql(slurp_file("$FindBin::RealBin/../soak/flows.sql"));
srand($ENV{SEED} || 1);
foreach my $fault (shuffle((sort keys %faults) x ($ENV{ROUNDS} || 1)))
{
	my $load = start_load('true');

	await_progress();
	$faults{$fault}->();
	$load->{h}->kill_kill;
	is(sql($findings) . join("\n", $load->{err} =~ /ERROR: .*/g), '', "the rules hold after $fault");
}

my $load = start_load('true');

await_progress();
wait_until(sub { sql("SELECT count(*) FROM flowed.figures WHERE what = ANY ('{${\ join ',', @to_meet}}')") == @to_meet }, 'all cases');
stop_load($load);
finish_load($load, 'the load has met each end of a need, and of a race');

# without a cleanup, which would make up for lost news
$load = start_load('false');
ok($node->poll_query_until('postgres', 'SELECT count(*) = 0 FROM flowed.pending'), 'no job waits forever')
  or diag(sql('SELECT job, j.queue, plan, state, wait_detail FROM flowed.pending JOIN flowed.jobs j USING (job), queen.get_job(queue, job)'));
stop_load($load);
finish_load($load, 'no call has failed');
note(sql('SELECT jsonb_object_agg(what, count) FROM flowed.figures'));
is(sql('TABLE flowed.violations LIMIT 10; SELECT * FROM queen.verify()'), '', 'in the end, the rules hold, and queen.verify() finds nothing');

my %forgeries = (
	'lost' => q{DELETE FROM flowed.effects WHERE step = 'done'},
	'doubled' => q{INSERT INTO flowed.effects TABLE flowed.effects LIMIT 1},
	'skipped' => q{DELETE FROM flowed.effects WHERE step <> 'done'},
	'changed' => q{INSERT INTO flowed.seen SELECT job, step, 'timed_out' FROM flowed.seen WHERE outcome = 'signalled' LIMIT 1},
	# a real early start: queen.run_job ends a wait for needs
	'too early' => q{
		CREATE TABLE pair AS SELECT * FROM queen.enqueue_flow('[{"queue": "polled", "name": "a", "message": {}, "delay": 3600},
			{"queue": "polled", "name": "b", "message": {}, "needs": ["a"]}]');
		INSERT INTO flowed.links SELECT b.message_id, 'needs', a.message_id, true FROM pair a JOIN pair b ON a.name < b.name;
		SELECT FROM pair, queen.run_job(queue, message_id) WHERE name = 'b';
		SELECT FROM queen.dequeue('polled', visibility => '1 h') d, flowed.run_step(d, 0)},
	'wrong end' => q{DELETE FROM flowed.acts WHERE act = 'cancelled'},
	'wrong result' => q{UPDATE flowed.seen SET result = NULL WHERE outcome = 'signalled'},
	'disputed' => q{UPDATE flowed.signals SET answer = 'signalled'},
	'wrongly dead' => q{UPDATE flowed.links SET is_strict = false},
	'over the limit' => q{UPDATE flowed.crowds SET running = running + 2});

is(sql("BEGIN; $forgeries{$_}; SELECT count(*) > 0 FROM flowed.violations WHERE rule = '$_'; ROLLBACK"), 't', "the rule \"$_\" can fail")
  foreach sort keys %forgeries;

sql(q{SELECT queen.configure('keyed', '{"keep_finished": 0}')});
ok(wait_until(sub { sql(q{CALL queen.maintain();
	SELECT NOT EXISTS (SELECT FROM queen.job_steps UNION ALL SELECT FROM queen.job_links UNION ALL SELECT FROM queen.job_news)}) eq 't' },
	'the cleanup'), 'the cleanup leaves nothing of the flows');
foreach my $server (@nodes)
{
	check_log($server);
	is(join("\n", slurp_file($server->logfile) =~ /handler .* failed: (?!planned failure|canceling statement due to user|the receipt of job).*/g), '',
		'no retry hides another error');
}

done_testing();
