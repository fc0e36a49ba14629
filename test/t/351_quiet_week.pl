# A week of ordinary life raises no alarm: deployments, scaling to zero, retries, a long nightly job, and jobs that wait.
# tier: long
# suite: tap_release
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use JSON::PP;
use Queen;
use Sleep;
use Test::More;

my ($node, $admin) = start_sleepy_node('quiet_week', "synchronous_commit = off\n");
my $tick = 300;
my (%workers, %alarms, $nightly, %count);
my $serial = 0;

srand(78);

sub call
{
	my ($queue, $function, $arguments) = @_;

	return decode_json($workers{$queue}{session}->query_safe("SELECT queen.worker_$function('$workers{$queue}{id}', $arguments)"));
}

sub start_worker
{
	my ($queue) = @_;

	$workers{$queue} = { id => sprintf('%032d', ++$serial), session => background($node) };
	call($queue, 'declare', qq{'{"sources": [{"queue": "$queue"}]}'});
}

sub stop_worker
{
	call($_[0], 'report', q{'[]', '{"state": "stopped"}'});
	delete($workers{ $_[0] })->{session}->quit;
}

sub take { return @{ call($_[0], 'take', "'{$_[0]}', NULL, 200")->{deliveries} } }

sub report
{
	my ($queue, $outcome, @jobs) = @_;

	call($queue, 'report', '$$' . encode_json([ map { { id => $_->{id}, lease => $_->{lease}, $outcome->($_) } } @jobs ]) . '$$');
}

sub complete { $count{completed}++; return (outcome => 'complete') }

sub look
{
	$alarms{$_}++ foreach split /\n/, ask(q{SELECT concat_ws(' ', severity, code, queue) FROM queen.list_problems() WHERE queue IS NOT NULL});
}

ask(q{SELECT queen.declare_queue(q, 'work') FROM unnest('{web, burst, reports, orders}'::text[]) q;
	SELECT queen.declare_cron('reports', 'nightly', '0 3 * * *', '1', options => '{"type": "Nightly", "skip_while": "unfinished"}');
	SELECT queen.enqueue('web', '1', headers => '{"queen_type": "Reminder"}', delay => d * interval '1 day') FROM generate_series(1, 9) d;
	SELECT queen.enqueue('orders', '1', headers => '{"queen_type": "Order"}');
	SELECT queen.await_step(message_id, receipt, 'approval', '30 days') FROM queen.dequeue('orders');
	CREATE TABLE held (message_id uuid, receipt uuid)});
start_worker('web');

foreach my $step (1 .. 7 * 86400 / $tick)
{
	# three deployments a day, with 40 seconds between the old worker and the new
	if ($step % 96 == 0)
	{
		stop_worker('web');
		pass_time(40);
		look();
		start_worker('web');
	}

	# its workers come within a minute of its jobs, and go again
	if ($step % 50 == 0)
	{
		ask(q{SELECT queen.enqueue_batch('burst', '[1, 2, 3]')});
		pass_time(45);
		look();
		start_worker('burst');
		report('burst', \&complete, take('burst'));
		stop_worker('burst');
	}

	if (defined $nightly && $step - $nightly > 7200 / $tick)
	{
		ask('SELECT queen.complete(message_id, receipt) FROM held; DELETE FROM held');
		undef $nightly;
	}

	pass_time($tick - 20);
	ask(q{SELECT count(queen.enqueue('web', '1', headers => jsonb_build_object('queen_type', 'Type' || n % 3))) FROM generate_series(1, 30) n});
	ask(q{INSERT INTO held SELECT message_id, receipt FROM queen.dequeue('reports', visibility => '3 h') RETURNING 1}) and $nightly = $step;

	# with the retries, and what a timer has sent; they run for so long that a busy machine does not make them slow
	my @jobs = take('web');

	pass_time(20);
	report('web', sub { rand() < 0.01 ? (outcome => 'retry', error => 'timeout ' . ++$count{retries}) : complete() }, @jobs);
	look();
}

is_deeply(\%alarms, {}, 'no queue has had a problem, not even a notice') or diag explain \%alarms;
cmp_ok($count{retries}, '>', 500, 'although jobs were retried');
cmp_ok(ask(q{SELECT count(*) FROM queen.list_cron_runs('reports', 'nightly') WHERE outcome = 'completed' AND duration >= '2 h'}), '>=', 6, 'and ran for hours');
pass_time(60) for 1 .. 2;
is(ask(q{SELECT sum(completed) FROM unnest('{web, burst}'::text[]) q, queen.stat_history(q, period => '9 days')}), $count{completed}, 'the history has every job');

stop_worker('web');
$admin->quit;
check_log($node);
$node->stop;
done_testing();
