# Timers: whoever takes one back or moves it against the fire and against each other. The fire waits for nobody's timer; who wants one that
# the fire has is told at once; what was passed by is fired when its holder is gone.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.create_queue('q');
	SELECT s.verdict FROM queen.schedule('q', 'due', '"due"', delay => '-2 s', partition => 'a') s;
	SELECT s.verdict FROM queen.schedule('q', 'due too', '"due too"', delay => '-1 s', partition => 'a') s;
}
teardown { CALL queen_test_reset(); }

session fire
step last		{ SET queen.auto_create = off; UPDATE queen.log_timers SET queue = 'none', attempts = 4 WHERE timer_key = 'due'; }
step firebegin	{ BEGIN; SELECT queen.fire_timers() AS fired; }
step fire		{ SELECT queen.fire_timers() AS fired; }
step firecommit	{ COMMIT; }
step fireback	{ ROLLBACK; }

session s1
step begin1		{ BEGIN; }
step save1		{ SAVEPOINT s; }
step back1		{ ROLLBACK TO s; }
step rr1		{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step cancel1	{ SELECT queen.cancel('q', 'due'); }
step prefix1	{ SELECT queen.cancel_prefix('q', 'due'); }
step move1		{ SELECT s.verdict FROM queen.schedule('q', 'due', '"moved"', delay => '1 day', partition => 'a') s; }
step keep1		{ SELECT s.verdict FROM queen.schedule('q', 'due', '"kept"', delay => '1 day', mode => 'keep') s; }
step new1		{ SELECT s.verdict FROM queen.schedule('q', 'new', '"s1"', delay => '1 day') s; }
step cancelnew1	{ SELECT queen.cancel('q', 'new'); }
step push1		{ SELECT queen.push('q', '"pushed"', partition => 'a') IS NOT NULL AS pushed; }
step create1	{ SELECT queen.create_queue('none'); }
step purge1		{ SELECT queen.delete_dead('none', before => 'infinity'); }
step redrive1	{ SELECT queen.retry_dead('none', before => 'infinity'); }
step drop1		{ SELECT queen.drop_queue('q'); }
step commit1	{ COMMIT; }
step rollback1	{ ROLLBACK; }

session s2
step new2		{ SELECT s.verdict FROM queen.schedule('q', 'new', '"s2"', delay => '1 day') s; }
step keepnew2	{ SELECT s.verdict FROM queen.schedule('q', 'new', '"s2"', delay => '1 day', mode => 'keep') s; }
step cancelnew2	{ SELECT queen.cancel('q', 'new'); }
step cancel2	{ SELECT queen.cancel('q', 'due'); }
step prefix2	{ SELECT queen.cancel_prefix('q', 'due'); }
step create2	{ SELECT queen.create_queue('none'); }
step dead2		{ SELECT timer_key FROM queen.search_dead('none'); }
step redrive2	{ SELECT queen.retry_dead('none', before => 'infinity'); }
step dropnone2	{ SELECT queen.drop_queue('none'); }
step drop2		{ SELECT queen.drop_queue('q'); }
step look		{ SELECT timer_key, message FROM queen.log_timers ORDER BY timer_key; }
step none		{ SELECT partition, message FROM unnest(ARRAY['Default', 'a']) p, queen.peek('none', p); }
step log		{ SELECT partition, message FROM unnest(ARRAY['Default', 'a']) p, queen.peek('q', p); }
step queues		{ SELECT queue FROM queen.describe_queues() ORDER BY 1; }

# the fire has it: too late, at once; whatever becomes of the fire then
permutation firebegin cancel1 move1 keep1 prefix1 firecommit look log
permutation firebegin cancel1 move1 fireback look cancel1 log
permutation firebegin firecommit cancel1 look
# … in a transaction with an older snapshot, too
permutation rr1 firebegin cancel1 firecommit cancel1 commit1 log
# somebody else has it: the fire passes it by, and has it next time, if it is still there
permutation begin1 cancel1 fire commit1 fire look log
permutation begin1 cancel1 fire rollback1 fire look log
permutation begin1 save1 cancel1 back1 fire commit1 fire look log
permutation begin1 move1 fire commit1 fire look log
permutation begin1 keep1 fire commit1 fire look log
permutation begin1 prefix1 fire rollback1 fire look log
# two users: the second waits, and finds what the first has left
permutation begin1 new1 new2 commit1 look
permutation begin1 new1 new2 rollback1 look
permutation begin1 new1 keepnew2 commit1 look
permutation begin1 new1 cancelnew2 commit1 look
permutation begin1 cancel1 cancel2 commit1 look
permutation begin1 cancel1 cancel2 rollback1 look
permutation begin1 move1 cancel2 commit1 look
permutation begin1 move1 prefix2 commit1 look
permutation new1 begin1 cancelnew1 new2 commit1 look
permutation begin1 new1 save1 cancelnew1 back1 new2 commit1 look
# a user who has pushed and then wants a timer, while the fire has pushed behind it: nobody waits in a circle
permutation begin1 push1 firebegin cancel1 firecommit commit1 log
permutation begin1 push1 cancel1 fire commit1 log look
permutation firebegin begin1 push1 cancel1 commit1 firecommit log
# a drop: takes along what is fired before, and what is not
permutation firebegin drop2 firecommit queues look
permutation firebegin drop2 fireback queues look
permutation begin1 drop1 fire commit1 fire queues look
permutation begin1 drop1 fire rollback1 fire look log
permutation begin1 drop1 cancel2 commit1 look
# … and what somebody else has moved, or put in the place of another
permutation begin1 move1 drop2 commit1 look queues
permutation begin1 move1 drop2 rollback1 look queues
permutation begin1 cancel1 drop2 commit1 look queues
permutation begin1 drop1 new2 commit1 look queues
# a timer dies while its queue comes to be, or its letter is held by somebody then: it is that queue's all the same
permutation last begin1 create1 fire commit1 dead2 redrive2 none
permutation last fire begin1 purge1 create2 rollback1 dead2 redrive2 none
permutation last fire begin1 create1 redrive2 redrive1 commit1 dead2 none
permutation last fire begin1 redrive1 redrive2 commit1 dead2 none
permutation last fire begin1 redrive1 redrive2 rollback1 dead2 none
permutation last fire begin1 redrive1 dropnone2 commit1 dead2 queues
permutation last fire begin1 redrive1 dropnone2 rollback1 dead2 queues
