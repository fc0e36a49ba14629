# A cancelled job cleans up whatever it is doing; what SQL handlers get of that, of replays, and of a step's own limits.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Flows;
use Handlers;
use Queen;
use Test::More;

my $node = handlers_node('step_cleanup');

sql(flow_helpers());
sql_as('app', q{
	CREATE SEQUENCE calls;
	CREATE FUNCTION step(job queen.delivery, name text) RETURNS boolean RETURN queen.save_step(job.message_id, job.receipt, name);
	CREATE FUNCTION begins(job queen.delivery, name text, options jsonb DEFAULT '{"cancellable": true}') RETURNS text
		RETURN queen.begin_step(job.message_id, job.receipt, name, options);
	CREATE FUNCTION waits(job queen.delivery, name text, options jsonb DEFAULT NULL) RETURNS text
		RETURN (queen.await_step(job.message_id, job.receipt, name, NULL, options)).outcome;
	CREATE PROCEDURE note(job queen.delivery, what text) LANGUAGE sql AS 'INSERT INTO effects (queue, n) VALUES (job.queue, what)';
	CREATE TABLE stock (n int CONSTRAINT in_stock CHECK (n >= 0))});

sub deploy
{
	my ($queue, $body) = @_;

	sql_as('app', "CREATE OR REPLACE FUNCTION $queue(job queen.delivery) RETURNS void LANGUAGE plpgsql AS \$\$ DECLARE it text; BEGIN $body END \$\$");
	declare($queue, function => "$queue(queen.delivery)", queue => '"keep_finished": "1 day"');
}

sub run
{
	sql_as('app', 'ALTER SEQUENCE calls RESTART');
	deploy(@_);
	return sql("SELECT queen.enqueue('$_[0]', '1')");
}

sub comes_to { return await("state = '$_[2]' FROM queen.get_job('$_[0]', '$_[1]')"); }
sub signal { comes_to(@_[ 0, 1 ], 'waiting'); return sql("SELECT queen.signal_job('$_[0]', '$_[1]', '$_[2]')"); }
sub cancel { return sql("SELECT queen.cancel_job('$_[0]', '$_[1]')"); }
sub ends_as { comes_to(@_); return effects($_[0]); }

# ---- a cancellation whose transaction is open while the job moves on ----

my $canceller = background($node);
my $may = q{'{"cancellable": true}'};

foreach my $move (
	[ waits => "await_step(id('waits'), receipt('waits'), 'a', NULL, $may)" ],
	[ dies => "fail(id('dies'), receipt('dies'))" ],
	[ retries => "retry(id('retries'), receipt('retries'), '1 day')" ])
{
	my ($name, $call) = @$move;

	sql("CALL flow('$name'); CALL take('$name')");
	$canceller->query_safe("BEGIN; SELECT queen.cancel_job('$name', id('$name'))");
	sql("SELECT queen.begin_step(id('$name'), receipt('$name'), 'charge', $may), queen.$call");
	$canceller->query_safe('COMMIT');
	await("state('$name') = 'ready'");
	is(sql("CALL take('$name'); SELECT outcome FROM queen.await_step(id('$name'), receipt('$name'), 'a', NULL, $may)"),
		'cancelled', "a job that asks for cleanup and $name before the cancellation commits runs again");
}

sql("CALL flow('held'); CALL take('held'); SELECT queen.begin_step(id('held'), receipt('held'), 'charge', $may)");
$canceller->query_safe("BEGIN; SELECT queen.save_step(id('held'), receipt('held'), 'charge')");
is(sql("SELECT queen.cancel_job('held', id('held'), force => true)"), 'cancelling', 'force cannot end a job that a transaction holds');
$canceller->query_safe('COMMIT');
is(sql("SELECT queen.begin_step(id('held'), receipt('held'), 'ship', $may)"), 'lost', '... but it skips the cleanup');

# ---- signals ----

sql("CALL flow('plain'); CALL take('plain')");
$canceller->query_safe("BEGIN; SELECT signal('plain')");
sql("SELECT queen.complete(id('plain'), receipt('plain'))");
$canceller->query_safe('COMMIT');
$canceller->quit;
sql('CALL queen.maintain()');
ok(await(q{count(*) = 1 FROM queen.list_problems('plain') WHERE code = 'unread_signals' AND detail ~ '"approval" of job'}),
	'the cleanup finds a signal that was committed after its job had ended');
sql('CALL queen.maintain()');
is(sql("SELECT count(*) FROM queen.job_steps WHERE job_id = id('plain')"), 0, '... and then deletes it');

sql("CALL flow('moot'); SELECT signal('moot'); SELECT queen.cancel_job('moot', id('moot'))");
ok(await(q{count(*) = 0 FROM queen.job_news}), 'the pulse sees a job cancelled with an unread signal');
sql('CALL queen.maintain()');
ok(await(q{count(*) = 0 FROM queen.job_news}), 'the cleanup has run');
is(sql("SELECT count(*) FROM queen.list_problems('moot') WHERE code = 'unread_signals'"), 0, '... and reports nothing');

# The buffers of a hundred more calls, after so many.
sub cost_after
{
	my ($count, $call) = @_;
	my $name = "many$count" . length $call;
	my $calls = sub { "SELECT count(queen.$call) FROM jobs, generate_series($_[0], $_[1]) n WHERE name = '$name'" };

	sql("CALL flow('$name'); CALL take('$name'); " . $calls->(1, $count));
	return (sql('EXPLAIN (ANALYZE, BUFFERS) ' . $calls->($count + 1, $count + 100)) =~ /shared hit=(\d+)/)[0];
}

foreach my $call (q{signal_job(name, id, 'item', options => '{"keep": true}')}, 'save_step(id, receipt, n::text)')
{
	cmp_ok(cost_after(9900, $call), '<', 1.5 * cost_after(100, $call), "$call costs the same for the 10,000th");
}

# ---- SQL handlers: cancellation ----

my $order = q{
	it := begins(job, 'charge');
	IF it <> 'cancelled' AND step(job, 'charge') THEN %s; CALL note(job, 'charged'); END IF;
	IF it <> 'cancelled' THEN it := waits(job, 'approval', '{"cancellable": true}'); END IF;
	IF it = 'cancelled' THEN CALL note(job, 'refunded'); END IF;};

my $id = run('waiting', sprintf($order, 'NULL'));
comes_to('waiting', $id, 'waiting');
cancel('waiting', $id);
is(ends_as('waiting', $id, 'cancelled'), 'charged refunded', 'a waiting job cleans up');

close_gate();
$id = run('charging', sprintf($order, "PERFORM nextval('calls'), pg_advisory_xact_lock_shared(1), pg_sleep(0.2)"));
at_gate();
cancel('charging', $id);
open_gate();
is(ends_as('charging', $id, 'cancelled') . sql('SELECT last_value FROM calls'), 'charged refunded1', 'the call that has asked is not stopped');

$id = run('failing', sprintf($order, "RAISE 'no answer'"));
comes_to('failing', $id, 'dead');
cancel('failing', $id);
is(ends_as('failing', $id, 'cancelled'), 'refunded', 'it has asked although each call was rolled back');

$id = run('raising', q{
	BEGIN
		it := waits(job, 'approval', '{"cancellable": true}');
		IF it = 'cancelled' THEN RAISE 'cancelled'; END IF;
	EXCEPTION WHEN raise_exception THEN CALL note(job, 'refunded');
	END;});
comes_to('raising', $id, 'waiting');
cancel('raising', $id);
is(ends_as('raising', $id, 'cancelled'), 'refunded', 'an EXCEPTION block does not undo the cancellation');

close_gate();
$id = run('declined', q{
	BEGIN
		PERFORM begins(job, 'charge'), pg_advisory_xact_lock_shared(1);
		RAISE 'no answer';
	EXCEPTION WHEN raise_exception THEN
		IF step(job, 'refund') THEN CALL note(job, 'refunded'); END IF;
	END;});
at_gate();
cancel('declined', $id);
open_gate();
is(ends_as('declined', $id, 'completed'), 'refunded', '... nor the request for cleanup');

# ---- SQL handlers: the way after a failure ----

my $reserve = q{
	BEGIN
		IF step(job, 'reserve') THEN INSERT INTO stock VALUES (-1); END IF;
	EXCEPTION WHEN check_violation THEN GET STACKED DIAGNOSTICS it = %s;
	END;
	IF it ~ '%s' THEN
		IF step(job, 'refund') THEN CALL note(job, 'refunded'); END IF;
	ELSE %s END IF;
	PERFORM waits(job, 'closed');};
my $ship = q{IF step(job, 'ship') THEN CALL note(job, 'shipped'); END IF;};

$id = run('named', sprintf($reserve, 'CONSTRAINT_NAME', 'in_stock', $ship));
signal('named', $id, 'closed');
is(ends_as('named', $id, 'completed'), 'refunded', 'a saved error keeps its constraint');

foreach my $way ([ strays => $ship, '"ship"' ], [ returns => 'RETURN;', 'its end' ], [ catches => "BEGIN $ship EXCEPTION WHEN OTHERS THEN RETURN; END;", '"ship"' ])
{
	my ($queue, $otherwise, $other) = @$way;

	signal($queue, run($queue, sprintf($reserve, 'PG_EXCEPTION_CONTEXT', 'INSERT', $otherwise)), 'closed');
	like(dead($queue) . effects($queue), qr/^\|1\|after the failure of step "reserve", an earlier run went on to "refund", but this one to $other\n.*refunded$/s,
		"a replay that $queue is a dead letter with both ways");
}

# ---- SQL handlers: changed code ----

my $changing = q{
	IF waits(job, 'paid') = 'waiting' THEN RETURN; END IF;
	%s
	PERFORM waits(job, 'approval');};

my $early = run('changed', sprintf($changing, ''));
my $late = sql("SELECT queen.enqueue('changed', '2')");

signal('changed', $late, 'paid');
await("count(*) = 2 FROM queen.list_jobs('changed', 'waiting')");
deploy('changed', sprintf($changing, q{IF NOT queen.had_passed(job.message_id, job.receipt, 'fraud') THEN CALL note(job, job.message::text); END IF;}));
signal('changed', $early, 'paid');
signal('changed', $_, 'approval') foreach $late, $early;
comes_to('changed', $late, 'completed');
is(ends_as('changed', $early, 'completed'), '1 1', 'only the job that had not passed the line takes the new way, in each run');

$id = run('marked', q{
	BEGIN
		IF NOT queen.had_passed(job.message_id, job.receipt, 'fraud') AND step(job, 'fraud') THEN RAISE 'suspect'; END IF;
		CALL note(job, 'shipped');
	EXCEPTION WHEN raise_exception THEN
		IF waits(job, 'review') = 'signalled' THEN CALL note(job, 'reviewed'); END IF;
	END;});
signal('marked', $id, 'review');
is(ends_as('marked', $id, 'completed'), 'reviewed', 'an EXCEPTION block does not undo the answer');

$id = run('nested', q{
	BEGIN
		IF step(job, 'charge') AND nextval('calls') = 1 THEN RAISE 'declined'; END IF;
		CALL note(job, 'charged');
	EXCEPTION WHEN raise_exception THEN
		IF begins(job, 'invoice', NULL) = 'begun' AND nextval('calls') = 2 THEN
			PERFORM queen.postpone(job.message_id, job.receipt, '0');
			RETURN;
		END IF;
		IF step(job, 'invoice') THEN
			IF step(job, 'mail') THEN CALL note(job, 'invoiced'); END IF;
		END IF;
	END;
	PERFORM waits(job, 'closed');});
signal('nested', $id, 'closed');
is(ends_as('nested', $id, 'completed'), 'invoiced', 'begin_step saves a failure, and a step inside another is on no way');

# ---- SQL handlers: a step's own limits ----

my $limited = q{
	PERFORM step(job, 'first');
	BEGIN
		IF begins(job, 'call', '%s') = 'waiting' THEN RETURN; END IF;
		IF step(job, 'call') THEN PERFORM nextval('calls'); %s; END IF;
	EXCEPTION WHEN raise_exception THEN CALL note(job, 'gave up after ' || pg_sequence_last_value('calls'));
	END;};

$id = run('patient', sprintf($limited, '{"max_attempts": 4}', "RAISE 'busy'"));
is(ends_as('patient', $id, 'completed'), 'gave up after 4', "a step has more attempts than its job's two, and only the last error can be caught");
run('hasty', sprintf($limited, '{"max_attempts": 1, "time_limit": "10 ms"}', 'PERFORM pg_sleep(3600)'));
like(dead('hasty'), qr/^\|1\|step "call" has exceeded its time limit/, 'a step has fewer, and a time limit');
run('defiant', sprintf($limited, '{"max_attempts": 1, "time_limit": "10 ms"}', 'PERFORM pg_sleep(3600)') =~ s/raise_exception THEN/query_canceled THEN PERFORM step(job, 'refund');/r);
like(dead('defiant'), qr/^\|1\|step "call" has exceeded its time limit/, 'which the function cannot catch');
$id = run('beyond', sprintf($limited, '{"max_attempts": 1}', "RAISE 'busy'") . q{PERFORM 1 / (nextval('calls') - 2);});
is(ends_as('beyond', $id, 'completed'), 'gave up after 2', "an error after the step's last attempt is retried without the step");
close_gate();
$id = run('withdrawn', q{
	it := begins(job, 'charge', '{"cancellable": true, "max_attempts": 2}');
	IF it = 'begun' THEN
		PERFORM pg_advisory_xact_lock_shared(1);
		RAISE 'busy';
	ELSIF it = 'cancelled' THEN CALL note(job, (1 / (nextval('calls') - 1))::text);
	END IF;});
at_gate();
cancel('withdrawn', $id);
open_gate();
is(ends_as('withdrawn', $id, 'cancelled'), '1', "the cleanup has the job's attempts, not what the cancelled step has left");
run('unsaved', q{IF begins(job, 'a', '{"max_attempts": 1}') <> 'waiting' THEN PERFORM begins(job, 'b', '{"max_attempts": 1}'); END IF;});
like(dead('unsaved'), qr/step "a" has attempts of its own, but was not saved/, 'two steps that are never saved do not loop');
$id = run('leisurely', q{
	PERFORM begins(job, 'quick', '{"time_limit": "0.3 s"}'), step(job, 'slow'), pg_sleep(0.4);
	CALL note(job, 'done');});
is(ends_as('leisurely', $id, 'completed'), 'done', 'which ends with the step');

check_log($node);
done_testing();
