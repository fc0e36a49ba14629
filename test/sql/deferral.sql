-- delayed_processing and window_buffer: what is pushed is not delivered at once.
\getenv inputdir PG_ABS_SRCDIR
\set topic deferral
\set helpers :inputdir /sql/helpers.inc
\ir :helpers

-- Time passes for what is in the log of a queue: as if its messages had been pushed that much earlier.
CREATE FUNCTION grow_older(of_queue text, amount interval) RETURNS void LANGUAGE sql AS $$
	UPDATE queen.log_segments s SET created_at = s.created_at - amount
	FROM queen.log_partitions p JOIN queen.queues q USING (log_id) WHERE p.partition_id = s.partition_id AND q.name = of_queue
$$;
CREATE FUNCTION push_it(queue text, message jsonb, partition text DEFAULT 'Default') RETURNS bool LANGUAGE sql AS $$
	SELECT queen.push(push_it.queue, message, push_it.partition) IS NOT NULL
$$;
CREATE FUNCTION pop_all(queue text, consumer_group text DEFAULT 'default') RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(message::text, ' ') FROM queen.pop(pop_all.queue, pop_all.consumer_group, auto_ack => true, max_messages => 100)
$$;

-- delayed: a message no sooner than its time, and nothing that is too young in the batch of one that is not
SELECT queen.create_queue('delayed', options => '{"delayed_processing": 216000}');
SELECT push_it('delayed', '1');
SELECT pop_all('delayed');
SELECT grow_older('delayed', '30 h');
SELECT push_it('delayed', '2');
SELECT grow_older('delayed', '31 h');
SELECT pop_all('delayed');
SELECT pop_all('delayed');
-- another partition does not wait for it
SELECT push_it('delayed', '3', 'other');
SELECT grow_older('delayed', '30 h');
SELECT pop_all('delayed');
SELECT grow_older('delayed', '30 h');
SELECT pop_all('delayed');
-- the option changes: what waits follows
SELECT push_it('delayed', '4');
SELECT pop_all('delayed');
SELECT queen.configure('delayed', '{"delayed_processing": null}')->>'delayed_processing' AS delayed_processing;
SELECT pop_all('delayed');

-- window: a partition delivers when its first message is that old, however busy it is, and then all of it
SELECT queen.create_queue('window', options => '{"window_buffer": "60 h"}');
SELECT push_it('window', '1');
SELECT pop_all('window');
SELECT grow_older('window', '40 h');
SELECT push_it('window', '2');
SELECT pop_all('window');
SELECT grow_older('window', '21 h');
SELECT pop_all('window');
SELECT pop_all('window');
-- a group that met the partition while it was held has missed nothing
SELECT queen.create_queue('held', options => '{"window_buffer": "60 h"}');
SELECT push_it('held', '1');
SELECT pop_all('held', 'late');
SELECT grow_older('held', '61 h');
SELECT push_it('held', '2');
SELECT pop_all('held', 'late');
-- what a batch has left waits no longer than the first message of it
SELECT push_it('held', '3', 'many'), push_it('held', '4', 'many');
SELECT grow_older('held', '61 h');
SELECT push_it('held', '5', 'many');
SELECT string_agg(message::text, ' ') FROM queen.pop('held', 'late', auto_ack => true);
SELECT string_agg(message::text, ' ') FROM queen.pop('held', 'late', auto_ack => true);
SELECT string_agg(message::text, ' ') FROM queen.pop('held', 'late', auto_ack => true);
-- a retry of what was delivered is not deferred again
SELECT push_it('window', '4');
SELECT grow_older('window', '61 h');
SELECT lease AS lease FROM queen.pop('window') \gset
SELECT queen.nack(:'lease', delay => '0');
SELECT pop_all('window');

-- window_batch ends a window early, for this queue only
SELECT queen.create_queue('batch', options => '{"window_buffer": "1 h", "window_batch": 3}');
SELECT push_it('batch', '1'), push_it('batch', '2'), push_it('window', '5'), push_it('window', '6'), push_it('window', '7');
SELECT pop_all('batch') AS two_of_three, pop_all('window') AS three_of_a_hundred;
SELECT push_it('batch', '3');
SELECT pop_all('batch');
-- what waits follows a smaller batch
SELECT push_it('batch', '4'), push_it('batch', '5');
SELECT pop_all('batch');
SELECT queen.configure('batch', '{"window_batch": 2}')->'window_batch' AS window_batch;
SELECT pop_all('batch');
-- a batch that is larger than the server's, and back to that
SELECT queen.configure('batch', '{"window_batch": 150}')->'window_batch' AS window_batch;
SELECT count(queen.push('batch', '0')) FROM generate_series(1, 149);
SELECT pop_all('batch');
SELECT queen.configure('batch', '{"window_batch": null}')->'window_batch' AS window_batch;
SELECT count(*) FROM queen.pop('batch', max_messages => 200, auto_ack => true);

-- ranges
SELECT attempts(
	$$ SELECT queen.configure('window', '{"window_buffer": -1}') $$,
	$$ SELECT queen.configure('window', '{"window_buffer": "8 days"}') $$,
	$$ SELECT queen.configure('window', '{"window_batch": 0}') $$,
	$$ SELECT queen.configure('window', '{"delayed_processing": "soon"}') $$,
	$$ SELECT queen.configure('window', '{"delayed_processing": true}') $$);
SELECT queen.configure('window', '{"delayed_processing": "7 days", "window_buffer": 0.5}');
