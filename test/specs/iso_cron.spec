# Rules of recurring timers: whoever replaces or ends one against the fire and against each other. The fire waits for nobody's rule; who wants one
# that the fire has is told at once; what was passed by is fired when its holder is gone.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.create_queue('q');
	SELECT s.verdict FROM queen.declare_cron('q', 'due', '@every 1h', '"due"') s;
	UPDATE queen.log_timers SET deliver_at = deliver_at - interval '61 min';
	UPDATE queen.log_timer_rules SET next_at = next_at - interval '61 min', anchor_at = anchor_at - interval '61 min';
}
teardown { CALL queen_test_reset(); }

session fire
step firebegin	{ BEGIN; SELECT queen.fire_timers() AS fired; }
step fire		{ SELECT queen.fire_timers() AS fired; }
# not launched before the step before it has ended
step firedone	{ }
step firecommit	{ COMMIT; }
step fireback	{ ROLLBACK; }

session fire2
step fire2		{ SELECT queen.fire_timers() AS fired; }

session s1
step begin1		{ BEGIN; }
step save1		{ SAVEPOINT s; }
step back1		{ ROLLBACK TO s; }
step rr1		{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step end1		{ SELECT queen.unschedule_cron('q', 'due'); }
step same1		{ SELECT s.verdict FROM queen.declare_cron('q', 'due', '@every 1h', '"same"') s; }
step other1		{ SELECT s.verdict FROM queen.declare_cron('q', 'due', '@every 2h', '"other"') s; }
step new1		{ SELECT s.verdict FROM queen.declare_cron('q', 'new', '@every 1h', '"s1"') s; }
step endnew1	{ SELECT queen.unschedule_cron('q', 'new'); }
step lock1		{ SELECT timer_key FROM queen.log_timer_rules FOR UPDATE; }
step push1		{ SELECT queen.push('q', '"pushed"') IS NOT NULL AS pushed; }
step drop1		{ SELECT queen.drop_queue('q'); }
step commit1	{ COMMIT; }
step rollback1	{ ROLLBACK; }

session s2
step end2		{ SELECT queen.unschedule_cron('q', 'due'); }
step same2		{ SELECT s.verdict FROM queen.declare_cron('q', 'due', '@every 1h', '"same 2"') s; }
step new2		{ SELECT s.verdict FROM queen.declare_cron('q', 'new', '@every 1h', '"s2"') s; }
step endnew2	{ SELECT queen.unschedule_cron('q', 'new'); }
step drop2		{ SELECT queen.drop_queue('q'); }
step past2		{ WITH m AS (UPDATE queen.log_timers SET deliver_at = deliver_at - interval '61 min', retry_at = NULL WHERE timer_key = E'\x01new' RETURNING deliver_at) UPDATE queen.log_timer_rules SET next_at = m.deliver_at, anchor_at = anchor_at - interval '61 min' FROM m WHERE timer_key = 'new'; }
step again2		{ UPDATE queen.log_timers SET retry_at = now() - interval '1 s'; }
# what waits, with its rule; half of a pair would have nulls
step look		{ SELECT r.timer_key AS rule, r.cron, r.message, substr(t.timer_key, 2) AS waits_for, t.deliver_at = r.next_at AS agree, t.deliver_at > now() AS later FROM queen.log_timer_rules r FULL JOIN queen.log_timers t ON t.timer_key = E'\x01' || r.timer_key ORDER BY 1, 4; }
step log		{ SELECT message FROM queen.peek('q'); }
step queues		{ SELECT queue FROM queen.describe_queues() ORDER BY 1; }

# the fire has it: too late, at once; whatever becomes of the fire then
permutation firebegin end1 same1 other1 firecommit look log
permutation firebegin end1 other1 fireback look end1 look fire log
permutation firebegin firecommit end1 look log
permutation firebegin firecommit same1 look fire log
# … in a transaction with an older snapshot, too
permutation rr1 firebegin end1 firecommit end1 commit1 look log
# somebody else has it: the fire passes it by, and has it next time, if it is still due
permutation begin1 end1 fire commit1 fire look log
permutation begin1 end1 fire rollback1 fire look log
permutation begin1 save1 end1 back1 fire commit1 fire look log
permutation begin1 same1 fire commit1 fire look log
permutation begin1 other1 fire commit1 fire look log
permutation begin1 other1 fire rollback1 fire look log
permutation begin1 lock1 fire commit1 fire look log
permutation rr1 same1 fire commit1 fire look log
# two fires
permutation firebegin fire2 firecommit fire2 look log
permutation firebegin fire2 fireback fire2 look log
# two users: the second waits, and finds what the first has left
permutation begin1 new1 new2 commit1 look
permutation begin1 new1 new2 rollback1 look
permutation begin1 new1 endnew2 commit1 look
permutation begin1 end1 same2 commit1 look
permutation begin1 end1 same2 rollback1 look
permutation begin1 end1 end2 commit1 look
permutation begin1 other1 same2 commit1 look
permutation begin1 other1 end2 commit1 look
permutation new1 begin1 endnew1 new2 commit1 look
permutation begin1 new1 save1 endnew1 back1 new2 commit1 look
# a user who has pushed and then wants a rule, while the fire has pushed behind it: nobody waits in a circle
permutation begin1 push1 firebegin end1 firecommit commit1 look log
permutation begin1 push1 end1 fire commit1 log look
# a drop: takes along what was fired before it, what waits then, and what somebody has changed meanwhile
permutation firebegin drop2 firecommit queues look
permutation firebegin drop2 fireback queues look
permutation begin1 drop1 fire commit1 fire queues look
permutation begin1 drop1 fire rollback1 fire look log
permutation begin1 other1 drop2 commit1 queues look
permutation begin1 end1 drop2 commit1 queues look
permutation begin1 drop1 same2 commit1 queues look
# … and what came behind it: its queue is locked, so that it cannot be pushed, and all of it is as it was
permutation begin1 drop1 new2 past2 fire(*) firedone look rollback1 again2 fire look log
permutation begin1 drop1 new2 past2 fire(*) firedone look commit1 again2 fire look log
