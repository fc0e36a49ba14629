# What the server does for the steps of a SQL handler: writes after a wait, caught failures, and the defaults of its calls.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use Handlers;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = with_clock(sub { handlers_node('handler_steps') });

sql_as('app', q{
	CREATE SEQUENCE calls;
	CREATE FUNCTION step(job queen.delivery, name text) RETURNS boolean RETURN queen.save_step(job.message_id, job.receipt, name);
	CREATE FUNCTION waits(job queen.delivery, name text) RETURNS boolean
		RETURN (queen.await_step(job.message_id, job.receipt, name)).outcome = 'waiting';
	CREATE PROCEDURE note(job queen.delivery, what text) LANGUAGE sql AS 'INSERT INTO effects (queue, n) VALUES (job.queue, what)'});

# Declares a handler with this body, and gives it a job.
sub run
{
	my ($queue, $body) = @_;

	sql_as('app', "ALTER SEQUENCE calls RESTART; CREATE FUNCTION $queue(job queen.delivery) RETURNS void LANGUAGE plpgsql AS \$\$ BEGIN $body END \$\$");
	declare($queue, function => "$queue(queen.delivery)");
	sql("SELECT queen.enqueue('$queue', '1', dedup_key => 'k')");
}

sub is_waiting { return await("count(*) = 1 FROM queen.list_jobs('$_[0]', 'waiting') WHERE wait_detail ~ '$_[1]'"); }
sub signal { is_waiting(@_[ 0, 1 ]); return sql("SELECT queen.signal_by_key('$_[0]', 'k', '${\ ($_[2] // $_[1])}')"); }
sub finished { await("count(*) = 0 FROM queen.list_jobs('$_[0]')"); return effects($_[0]); }

# ---- writes after a wait ----

my $runs_on = q{PERFORM waits(job, 'trial'); CALL note(job, 'billed');};

run('refused', $runs_on);
like(dead('refused'), qr/^\|1\|the handler of queue "refused" has modified data after its job began to wait for "trial".*HINT: RETURN/s,
	'a write after a wait is a dead letter at the first attempt');
is(effects('refused'), '', 'and is rolled back');
run('pushed', q{PERFORM waits(job, 'trial'); PERFORM queen.push('bills', '1');});
like(dead('pushed'), qr/has modified data after/, 'so is a push, which writes only at the commit');

run('guarded', q{
	IF step(job, 'charge') THEN CALL note(job, 'charged'); END IF;
	BEGIN PERFORM waits(job, 'undone'); RAISE 'no'; EXCEPTION WHEN raise_exception THEN END;
	IF step(job, 'thank') THEN CALL note(job, 'thanked'); END IF;
	PERFORM waits(job, 'first'), waits(job, 'second'), count(*) FROM effects;
	IF step(job, 'ship') THEN CALL note(job, 'shipped'); END IF;});
signal('guarded', $_) foreach qw(first second);
is(finished('guarded'), 'charged thanked shipped', 'reads, steps that are skipped and a wait that was undone are no such writes');

# ---- caught failures ----

my $saga = q{
	BEGIN
		IF step(job, 'reserve') THEN CALL note(job, 'reserved'); END IF;
		IF step(job, 'ship') THEN
			IF nextval('calls') = 1 THEN RAISE 'out of stock' USING ERRCODE = 'ST001', DETAIL = 'blue'; END IF;
			CALL note(job, 'shipped');
		END IF;
	EXCEPTION WHEN SQLSTATE 'ST001' THEN
		BEGIN PERFORM 1 / 0; EXCEPTION WHEN division_by_zero THEN END;
		IF step(job, 'refund') THEN CALL note(job, 'refunded'); END IF;
		IF waits(job, 'calm') THEN RETURN; END IF;
		CALL note(job, SQLERRM);
		%s
	END;};

run('saga', sprintf($saga, ''));
signal('saga', 'calm');
is(finished('saga'), 'refunded out of stock', 'a caught failure is the same after a wait');

run('escaped', sprintf($saga, 'RAISE;'));
signal('escaped', 'calm');
like(dead('escaped'), qr/^\|1\|out of stock\nSQLSTATE: ST001\nDETAIL: blue\nHINT: .*"reserve".*forget_failure/, 'a saved failure that escapes is a dead letter at once');
is(sql(q{SELECT queen.forget_failure('escaped', message_id, 'reserve') FROM queen.list_jobs('escaped', 'dead'); SELECT queen.retry_dead('escaped', before => 'infinity')}), "1\n1", 'it can be forgotten');
is(finished('escaped'), 'refunded reserved shipped', 'and then its step runs again');

run('persistent', q{
	FOR round IN 1 .. 3 LOOP
		FOR try IN 1 .. 2 LOOP
			BEGIN
				IF step(job, 'call') AND nextval('calls') < 5 THEN RAISE 'busy'; END IF;
				CALL note(job, round || '.' || try);
				RETURN;
			EXCEPTION WHEN raise_exception THEN END;
		END LOOP;
		IF waits(job, 'pause' || round) THEN RETURN; END IF;
	END LOOP;});
signal('persistent', "pause$_") foreach 1, 2;
is(finished('persistent'), '3.1', 'a step that is tried in a loop fails as often in each replay');

run('priced', q{
	BEGIN
		IF (queen.await_step(job.message_id, job.receipt, 'ship', options => '{"wait": false}')).outcome = 'absent' THEN
			PERFORM queen.save_step(job.message_id, job.receipt, 'ship', to_jsonb(1 / (nextval('calls') - 1)));
			CALL note(job, 'shipped');
		END IF;
	EXCEPTION WHEN division_by_zero THEN
		IF step(job, 'refund') THEN CALL note(job, 'refunded'); END IF;
	END;
	IF NOT waits(job, 'calm') AND step(job, 'mail') THEN CALL note(job, (1 / (nextval('calls') - 2))::text); END IF;});
signal('priced', 'calm');
is(finished('priced'), 'refunded 1', 'a step that is saved after its work fails for good too, and a new error with its message is retried');

# ---- coming back, and the defaults of calls ----

run('guard', q{
	IF EXISTS (SELECT FROM effects WHERE queue = job.queue) THEN RETURN; END IF;
	CALL note(job, 'paid');
	PERFORM waits(job, 'approval');});
signal('guard', 'approval');
finished('guard');
is(join(' ', slurp_file($node->logfile) =~ /of queue "(\w+)" has completed without coming back to its wait "(\w+)"/g), 'escaped calm guard approval',
	'a job that completes without its wait is reported');

run('renamed', q{IF NOT waits(job, CASE nextval('calls') WHEN 1 THEN 'old' ELSE 'new' END) THEN CALL note(job, 'approved'); END IF;});
signal('renamed', 'old', 'new');
is(finished('renamed'), 'approved', 'a signal of another name wakes the job');

run('either', q{PERFORM queen.await_step(job.message_id, job.receipt, 'approve', options => '{"also": [{"step": "reject"}]}');});
signal('either', 'approve', 'reject');
like(dead('either'), qr/the wait "reject" in option "also" has already ended/, 'waiting for what has ended is an error, not an endless loop');

run('chain', q{
	CALL note(job, nextval('calls')::text);
	PERFORM queen.enqueue_flow('[{"queue": "links", "name": "a", "message": 1}, {"queue": "chain", "needs": ["a"], "message": 1, "dedup_key": "k"}]');});
ok(is_waiting('chain', 'needs'), 'a job is not the duplicate of its own next flow');

run('pages', q{
	FOR page IN 1 .. 3 LOOP
		IF step(job, page::text) THEN
			IF nextval('calls') % 2 = 1 THEN RAISE 'busy'; END IF;
			CALL note(job, page::text);
			PERFORM queen.postpone(job.message_id, job.receipt, '0');
			RETURN;
		END IF;
	END LOOP;});
is(finished('pages'), '1 2 3', 'three steps that each fail once get by with two attempts');

run('parent', q{
	PERFORM queen.enqueue_flow('[{"queue": "charges", "name": "a", "message": 1}, {"queue": "mails", "needs": ["a"], "message": 1, "dedup_key": "k"}]');
	PERFORM queen.enqueue_children(job.message_id, job.receipt, 'parts', '[{"queue": "parts", "message": 1}]');
	PERFORM waits(job, 'parts');});
is_waiting('parent', 'parts');
sql(q{SELECT queen.fail(message_id, receipt) FROM queen.dequeue('parts')});
ok(is_waiting('parent', 'which is dead'), 'a parent waits for its dead child');
sql(q{SELECT queen.retry_dead('parts', before => 'infinity'); SELECT queen.complete(message_id, receipt) FROM queen.dequeue('parts')});
finished('parent');
is(sql(q{SELECT count(*) FROM queen.list_jobs('charges')}), 1, 'and its duplicate flow adds nothing');

like(error_as('app', q{SELECT queen.declare_handler('saga', 'saga(queen.delivery)', options => '{"write_after_wait": "allow"}')}),
	qr/22023: .*"write_after_wait"/, 'no option turns that off');

# ---- a lease that ends during the call ----

close_gate();
run('outlasting', q{
	PERFORM pg_advisory_xact_lock_shared(1);
	IF nextval('calls') = 1 THEN PERFORM queen.postpone(job.message_id, job.receipt, '0'); RETURN; END IF;
	PERFORM pg_advisory_xact_lock_shared(2);
	IF step(job, 'charge') THEN CALL note(job, 'charged'); END IF;
	IF (queen.await_step(job.message_id, job.receipt, 'approval', '1 year')).outcome = 'signalled' THEN CALL note(job, 'shipped'); END IF;});
my $second_gate = background($node);
$second_gate->query_safe('SELECT pg_advisory_lock(2)');
at_gate();
set_clock(7200);
open_gate();
await(q{count(*) = 1 FROM pg_locks WHERE locktype = 'advisory' AND objid = 2 AND NOT granted});
set_clock(14400);
$second_gate->quit;
signal('outlasting', 'approval');
is(finished('outlasting'), 'charged shipped', "a verdict, a step and a wait count although the clock has ended the call's lease");

check_log($node);
done_testing();
