# Waiting jobs let their database sleep, and whatever ends a wait wakes it.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Flows;
use Queen;
use Sleep;
use Test::More;

my ($node, $session) = start_sleepy_node('flow_sleep');

ask(flow_helpers() . q{
	CREATE TABLE outcomes (queue text, outcome text);
	CREATE FUNCTION approve(d queen.delivery) RETURNS void LANGUAGE sql AS $$
		INSERT INTO outcomes SELECT d.queue, outcome FROM queen.await_step(d.message_id, d.receipt, 'approval', '30 days') $$;
	SELECT queen.declare_handler(queue, 'approve(queen.delivery)') FROM unnest('{signalled, timed_out}'::text[]) queue;
	CALL flow('signalled'); CALL flow('timed_out'); CALL flow('parent', 1); CALL flow('orphan', 1); CALL flow('patient');
	CALL take('patient'); SELECT await('patient')});
eventually(q{SELECT count(*) = 2 FROM outcomes});

fall_asleep();
ask(q{CALL finish('parent1')});
ok(eventually(q{SELECT state('parent') = 'ready'}), 'the end of a need wakes the database');

fall_asleep();
ask(q{SELECT queen.drop_queue('orphan1')});
ok(eventually(q{SELECT state('orphan') = 'dead'}), 'so does the loss of its queue');

fall_asleep();
ask(q{SELECT signal('signalled')});
ok(eventually(q{SELECT count(*) = 1 FROM outcomes WHERE outcome = queue}), 'a signal starts a handler');

ask(q{INSERT INTO jobs SELECT name, message_id FROM queen.enqueue_flow('[{"queue": "brief", "name": "brief", "message": 1, "ttl": "1 day"},
	{"queue": "heir", "name": "heir", "message": 2, "needs": ["brief"], "on_failure": "run"}]')});
fall_asleep();
pass_time(86400);
ok(eventually(q{SELECT state('heir') = 'ready'}), 'a need expires although nobody looks at its queue');

fall_asleep();
pass_time(ask(q{SELECT extract(epoch FROM wait_until - now()) FROM queen.get_job('timed_out', id('timed_out'))}));
ok(eventually(q{SELECT count(*) = 2 FROM outcomes WHERE outcome = queue}), 'a timeout starts a handler after 30 days');
is(ask(q{SELECT signal('patient'); CALL take('patient'); SELECT await('patient')}), "signalled\nsignalled 1",
	'the default time to live has rested meanwhile');

$session->quit;
check_log($node);

done_testing();
