# queen.erase finds messages that move meanwhile, and others work correctly beside a segment that it is rewriting.
# tier: quick
setup
{
	CREATE EXTENSION IF NOT EXISTS queen;
	CREATE EXTENSION IF NOT EXISTS queen_test;
	SELECT queen.create_queue('q'), queen.subscribe('q', 'default'), queen.push_batch('q', '["x", "a"]');
	SELECT queen.create_queue('w', 'work', jsonb_build_object('max_delivery_attempts', 1, 'visibility_timeout', '1 h')), queen.enqueue('w', '"x"') IS NOT NULL AS enqueued;
}
setup { SELECT count(*) FROM queen.push_batch('q', '["b", "x"]'); }
teardown { CALL queen_test_reset(); }

session s1
step begin1		{ BEGIN; }
step cursor1	{ SELECT queen.release(lease) FROM queen.pop('q'); }
step bury1		{ SELECT queen.nack(lease, dead => true) FROM queen.pop('q'); }
step retry1		{ SELECT queen.nack(lease, delay => '1 day', error => 'x') FROM queen.pop('q'); }
step redrive1	{ SELECT queen.retry_dead('q', before => 'infinity', out_of_order => true); }
step timer1		{ SELECT verdict FROM queen.schedule('new', 'k', '"x"', now() - interval '1 min'); }
step fire1		{ SELECT queen.fire_timers(); }
step take1		{ SELECT message FROM queen.dequeue('w'); }
step reject1	{ SELECT queen.retry(message_id, receipt) FROM queen.dequeue('w'); }
step hold1		{ SELECT base_offset FROM queen.log_segments WHERE base_offset = 2 FOR UPDATE; }
step commit1	{ COMMIT; }

session s2
step erase2		{ CALL queen.erase('q', containing => '"x"'); }
step new2		{ CALL queen.erase('new', containing => '"x"'); }
step work2		{ CALL queen.erase('w', containing => '"x"'); }
step left2		{ SELECT (SELECT count(*) FROM queen.dead_letters) AS dead, (SELECT count(last_error) FROM queen.log_cursors) AS errors; }
step pop2		{ SELECT msg_offset, message FROM queen.pop('q', max_messages => 10, auto_ack => true); }

session s3
setup			{ SET queen.flush_timeout = 1; SET client_min_messages = warning; }
step redrive3	{ SELECT queen.retry_dead('q', before => 'infinity', out_of_order => true); }
step push3		{ DO $$ BEGIN PERFORM queen.push('q', '"c"'); END $$; }
step peek3		{ SELECT msg_offset, message FROM queen.peek('q'); }
step end3		{ SELECT queen.seek_to_end('q', 'default'); }

# a dead letter or an error is on its way, with a new cursor or an old one
permutation begin1 bury1 erase2 commit1 left2 pop2
permutation cursor1 begin1 bury1 erase2 commit1 left2
permutation cursor1 begin1 retry1 erase2 commit1 left2 pop2
# redrives, before and during the call
permutation bury1 begin1 redrive1 erase2 commit1 pop2
permutation bury1 begin1 hold1 erase2 redrive3(erase2) commit1 pop2
# a timer is firing
permutation timer1 begin1 fire1 new2 commit1
# work queues
permutation begin1 take1 work2 commit1
permutation begin1 reject1 work2 commit1 left2
# the first segment has an uncommitted version: appends are kept out, readers see it once, and a seek passes it
permutation begin1 hold1 erase2 push3(*) peek3 end3 commit1 pop2
