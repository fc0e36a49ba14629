# A handler's short calls, each of which takes the next job in its own transaction.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Handlers;
use Queen;
use Test::More;

my $node = handlers_node('handler_backlog');
my $once = '"max_delivery_attempts": 1';

# Jobs 1 to 20. Those with these numbers run the statement.
sub send_with
{
	my ($queue, $statement, @numbers) = @_;
	my %runs = map { $_ => 1 } @numbers;

	send_to($queue, map { $runs{$_} ? qq{$_, "do": "$statement"} : $_ } 1 .. 20);
}

declare('commit', queue => $once);
send_with('commit', 'DECLARE c CURSOR WITH HOLD FOR SELECT 1 / n FROM generate_series(0, 0) n', map { 2 * $_ } 1 .. 10);
await(q{(SELECT count(*) FROM effects) + count(*) = 20 FROM queen.list_dead('commit')});
is(effects('commit'), join(' ', map { 2 * $_ - 1 } 1 .. 10), "a commit that fails does not use the next job's attempt");

declare('settings', queue => $once);
send_with('settings', "CREATE TEMP TABLE t (); SET transaction_read_only = on", 1 .. 20);
is(await_effects('settings', 20), join(' ', 1 .. 20), "a call's settings and tables reach neither the next take nor the next call");

declare('limited', queue => qq{$once, "max_in_flight": 1}, handler => '"workers": 2');
send_to('limited', 1 .. 120);
is(await_effects('limited', 120), join(' ', 1 .. 120), 'a job that waits for the commit of the one before it is not overlooked');

declare('paused', queue => $once);
send_with('paused', "SELECT queen.pause('paused')", 10);
handler_is('paused', q{state = 'paused' AND pids = '{}'});
is(effects('paused'), join(' ', 1 .. 10), 'a pause holds from the next job on');

sql(q{CREATE FUNCTION forever(job queen.delivery) RETURNS uuid LANGUAGE sql AS $$
	INSERT INTO effects (queue) VALUES (job.queue); SELECT queen.enqueue(job.queue, '1') $$});
declare('endless', function => 'forever(queen.delivery)', queue => $once);
send_to('endless', 1);
foreach my $round (1 .. 3)
{
	await_effects('endless', 100 + sql(q{SELECT count(*) FROM effects WHERE queue = 'endless'}));
	sql('ALTER SYSTEM SET queen.handlers = off; SELECT pg_reload_conf()');
	handler_is('endless', q{state = 'off' AND pids = '{}'});
	is(sql(q{SELECT state, attempts FROM queen.list_jobs('endless')}), 'ready|0', "the switch strands no job, round $round");
	sql('ALTER SYSTEM RESET queen.handlers; SELECT pg_reload_conf()');
}

$node->stop;
done_testing();
