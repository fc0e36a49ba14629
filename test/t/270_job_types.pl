# pg_stat_queen_job_types and the problems that follow from it, with clocks that only the test moves.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(collector));    # the test runs it by hand

my $node = with_clock(sub { new_node('job_types', settings => clock_settings() . "autovacuum = off\nqueen.state_job_types = 64\n") });

sub sql { return $node->safe_psql('postgres', $_[0], extra_params => [ defined $_[1] ? ('-U', $_[1]) : () ]) }
sub shown { return sql("SELECT $_[1] FROM queen.stat_job_types('$_[0]') ORDER BY 1") }

sub problems
{
	return sql('SELECT ' . ($_[0] // 'severity, message') . q{ FROM queen.list_problems() WHERE code IN ('failing_jobs', 'postponed_jobs')}, $_[1]);
}

sql(q{
	CREATE FUNCTION add(queue text, type text, count int) RETURNS bigint RETURN (
		SELECT count(queen.enqueue(queue, '1', headers => jsonb_build_object('queen_type', type, 'queen_max_attempts', 25))) FROM generate_series(1, count));
	CREATE FUNCTION work(queue text, type text, count int, error text DEFAULT NULL) RETURNS bigint LANGUAGE sql AS $$
		SELECT add($1, $2, $3);
		SELECT count(CASE WHEN error IS NULL THEN queen.complete(message_id, receipt) ELSE queen.retry(message_id, receipt, '1 day', error) END)
		FROM queen.dequeue($1, $3) $$;
	CREATE TABLE held (message_id uuid, receipt uuid)});
stop_clock();

# ---- where the type is

sql(q{SELECT queen.enqueue('headers', '1', headers => h) FROM jsonb_array_elements('[{"queen_type": "A\"B"}, {"queen_type": "A\"B", "x": "y"},
	{"queen_types": "A"}, {"queen_typ": "eA"}, {"queen_tape": "A"}, {"queen_type": ""}, {"queen_type": 7}, {"queen_type": ["A"]}]') h});
is( sql(q{SELECT coalesce(d::jsonb -> 'headers', jsonb_build_object('queen_type', d -> 'type'))
		FROM json_array_elements(queen.worker_take(gen_random_uuid(), '{headers}', NULL, 8, options => '{"inline": true, "bare_type": true}') -> 'deliveries') d ORDER BY 1}),
	sql(q{SELECT headers FROM queen.list_jobs('headers') ORDER BY 1}), 'a worker gets the headers as they were sent');
is(shown('headers', 'type, wait_buckets[14]'), qq{A"B|2\n|6}, 'only a name in queen_type is a type');
is( sql(q{SELECT bool_and((SELECT headers FROM queen.get_job('headers', ids[1])) = h::jsonb)
		FROM unnest(ARRAY['A', '', 'A\\"', 'A","x":"y', repeat('x', 201)]) t, format('{"queen_type":"%s"}', t) h,
			queen.enqueue_array('headers', '{1}', headers => ARRAY[h]) ids}),
	't', 'headers that come as text are stored as they were sent');
sql(q{SELECT queen.drop_queue('headers')});

# ---- counts and times

sql(q{SELECT add('times', 'Slow', 4)});
advance_clock(20);
sql(q{INSERT INTO held SELECT message_id, receipt FROM queen.dequeue('times', 4, '1 h')});
advance_clock(120);
sql(q{BEGIN; SELECT queen.complete(message_id, receipt) FROM held; ROLLBACK;
	BEGIN; SAVEPOINT s; SELECT queen.fail(message_id, receipt, 'undone') FROM held; ROLLBACK TO s; COMMIT});
is(shown('times', 'completed, failed, dead, last_error'), '0|0|0|', 'outcomes that were rolled back do not count');
sql(q{SELECT CASE row_number() OVER () WHEN 1 THEN queen.complete(message_id, receipt) WHEN 2 THEN queen.postpone(message_id, receipt, '1 day')
		WHEN 3 THEN queen.retry(message_id, receipt, '1 min', 'early')
		ELSE queen.fail(message_id, receipt, E'Traceback (most recent call last):\n  File "a.py"\nKeyError: order 42') END FROM held});
is(shown('times', 'type, state, completed, failed, dead, postponed, last_error, last_cause'),
	'Slow|ok|1|2|1|1|KeyError: order 42|KeyError: order ?', 'each outcome is counted, with the last error');
is(shown('times', 'wait_p50 BETWEEN 17 AND 23, run_p99 BETWEEN 105 AND 135, round(wait_total), round(run_total), bucket_bounds[7:10], wait_buckets[7:10], run_buckets[7:10]'),
	't|t|80|360|{10,30,60,300}|{0,4,4,4}|{0,0,0,3}', 'waiting and running are timed');
advance_clock(65);
sql(q{SELECT queen.dequeue('times', 1, '1 s')});
is(shown('times', 'round(wait_total), failed_by_minute[58] + failed_by_minute[59], failed_by_minute[60]'), '85|2|0', 'a retry waits from when it is due');
advance_clock(2);
sql(q{SELECT queen.requeue(message_id, receipt) FROM queen.dequeue('times')});
is(shown('times', 'failed, last_error'), '3|timed out before its worker answered', 'a timeout is a failure, and a requeue is none');
sql(q{BEGIN; SELECT queen.dequeue('times'); ROLLBACK; SELECT add('times', 'Slow', 1); BEGIN; SAVEPOINT s; SELECT queen.dequeue('times'); ROLLBACK TO s; COMMIT});
is(shown('times', 'failed, last_error'), '5|the transaction that took the job was rolled back', 'so is a delivery that rolls back');
sql(q{CALL queen.erase('times', containing => '2')});
is(shown('times', 'failed, last_error, last_cause'), '5||', 'an erasure clears the errors');
sql(q{SELECT add('handled', 'A', 1); SELECT queen.worker_report(NULL, json_build_array(json_build_object(
	'id', message_id, 'lease', receipt, 'outcome', 'complete', 'error', 'discarded'))) FROM queen.dequeue('handled')});
is(shown('handled', 'completed, failed, dead, last_error'), '0|1|0|discarded', 'a job that is completed with an error has failed');
is(sql(q{SELECT rejected FROM queen_internal.stat_events() JOIN queen.queues USING (queue_id) WHERE name = 'handled'}), 1, '... for its queue, too');
sql(q{SELECT work('names', NULL, 1), work('names', '', 1), work('names', repeat('x', 200) || n, 1, repeat('y', 100000)) FROM generate_series(1, 2) n});
is(shown('names', 'length(type), completed, failed, length(last_error)'), "200|0|2|255\n|4|0|", 'long types and errors are cut, and an empty type is none');
sql(q{SELECT queen.enqueue('bare', '{"task": "shop.add", "args": []}'), queen.enqueue_array('bare', ARRAY['{"job_class": "MailJob", "arguments": []}']);
	SELECT queen.dequeue('bare', 2)});
is(shown('bare', 'type'), "MailJob\nshop.add", 'the jobs of frameworks need no header');
sql(q{SELECT queen.drop_queue('bare')});

my $locker = background($node);

$locker->query_safe('BEGIN; LOCK queen.queues, queen.messages, queen.dead_letters');
is(sql('SELECT count(*) FROM queen.pg_stat_queen_job_types'), 4, 'the view reads no table');
$locker->quit;
sql(q{BEGIN; SELECT queen.drop_queue('times'); ROLLBACK; SELECT queen.drop_queue('names'), queen.reset_state_stats('handled')});
is(sql('SELECT queue FROM queen.pg_stat_queen_job_types'), 'times', 'a drop and a reset remove the rows of their queue');

# ---- problems

sql(q{SELECT queen.reset_state_stats(); SELECT work('shop', type, 99), work('shop', type, 1, 'flaky'), work('shop', type, 1) FROM unnest('{A,B,C,D,Invoice}'::text[]) type});
advance_clock(20);
is(problems(), '', 'one per cent of retries is no problem');
sql(q{SELECT work('shop', 'Invoice', 20, E'no \x1b[2Jtax rate\n\tat Invoice.rb:1'), work('shop', 'A', 100)});
is(problems(), '', 'nor are failures that have just begun');
advance_clock(15);
is( problems('severity, message, detail, round(extract(epoch FROM now() - since))'),
	'warning|Queue "shop" has failing jobs of type "Invoice"|In 15 seconds, 20 attempts failed, and none succeeded. The last error is: no \u001b[2Jtax rate|15',
	'one failing type of five is a problem, with its error and its start');
is(sql(q{SELECT type FROM queen.stat_job_types(options => '{"troubled": true}')}), 'Invoice', 'the healthy types can be left out');
sql(q{SELECT work('shop', 'B', 30, 'down'), add('shop', 'B', 1); SELECT queen.worker_report(NULL, json_build_array(json_build_object(
	'id', message_id, 'lease', receipt, 'outcome', 'postpone', 'delay', 9000, 'error', 'not the cause'))) FROM queen.dequeue('shop')});
advance_clock(15);
like(problems('message, detail'), qr/of type "Invoice".*tax rate\n.*of type "B".*: down$/, 'each type has its own problem');

sql(q{CREATE ROLE watcher LOGIN IN ROLE pg_monitor; CREATE ROLE shop LOGIN; CREATE ROLE stranger LOGIN;
	SELECT queen.grant_reader('shop', 'shop'), queen.grant_admin('stranger', 'times');
	SET queen.tenant = '00000000-0000-0000-0000-000000000001'; SELECT work('shop', 'Foreign', 5, 'secret')});
advance_clock(15);
is(join(' ', map { sql('SELECT count(*) FROM queen.pg_stat_queen_job_types', $_) . '/' . problems('count(*)', $_) } qw(watcher shop stranger)),
	'6/3 5/2 0/0', 'a role sees only the types and problems of its queues and tenant');
sql(q{SELECT work('shop', 'Invoice', 1), queen.cancel_jobs('shop', headers => '{"queen_type": "B"}');
	SET queen.tenant = '00000000-0000-0000-0000-000000000001'; SELECT queen.purge_queue('shop')});
advance_clock(31);
is(problems(), '', 'a success, a cancellation and a purge each end the problem');

sql(q{SELECT add('doomed', 'A', 20); SELECT queen.fail(message_id, receipt, 'boom') FROM queen.dequeue('doomed', 20)});
advance_clock(60);
is(problems('queue'), 'doomed', 'jobs that die at once are failing');
sql(q{SELECT queen.delete_dead('doomed', 'boom')});
advance_clock(31);
is(problems(), '', '... until they are discarded');

sql(q{SELECT work('orders', 'Order', 10, 'payments are down')});
advance_clock(15);
is(problems('queue'), 'orders', 'jobs that fail before their wait are failing');
sql(q{SELECT queen.run_job(queue, message_id) FROM queen.list_jobs('orders');
	SELECT queen.await_step(message_id, receipt, 'approval') FROM queen.dequeue('orders', 10)});
is(problems(), '', '... until their retries come to it');

sql(q{SELECT work('wide', 'T' || n, 1, 'no database') FROM generate_series(1, 12) n});
advance_clock(15);
is(problems('message, detail'), 'Queue "wide" has failing jobs|In under two minutes, 12 attempts failed, and none succeeded. The last error is: no database',
	'a queue can fail although none of its types has failed often');

sql(q{SELECT queen.reset_state_stats(), add('polls', 'Poll', 10); SELECT queen.postpone(message_id, receipt, '1 day') FROM queen.dequeue('polls', 10)});
advance_clock(45);
is(problems(), 'notice|Queue "polls" has jobs of type "Poll" that are only ever postponed', 'jobs that are only postponed are noticed');
advance_clock(600);
is(problems(), '', '... but not for long, if it happened once');
sql(q{SELECT queen.run_job(queue, message_id) FROM queen.list_jobs('polls'); SELECT queen.postpone(message_id, receipt, '1 day') FROM queen.dequeue('polls', 10)});
advance_clock(600);
is(problems('severity'), 'warning', 'if they are postponed again, that becomes a warning');
sql(q{SELECT work('polls', 'Poll', 1)});
is(problems(), '', '... until one is completed');

# ---- too many types

sql(q{SELECT queen.reset_state_stats(); SELECT count(work('flood', 'T' || n, 1)) FROM generate_series(1, 1500) n});
is(shown('flood', q{count(*), sum(completed), sum(completed) FILTER (WHERE type = 'other')}), '33|1500|1468', 'a queue gets half of the rows, and the rest is summed');
sql(q{SELECT work('flood', 'Broken', 5, 'boom'), work('calm', 'Mail', 1)});
advance_clock(15);
is(problems('message'), 'Queue "flood" has failing jobs of type "Broken"', 'a type that fails still gets a row');
is(shown('calm', 'type'), 'Mail', '... and so do the types of other queues');
advance_clock(3700);
foreach (1 .. 5)
{
	sql(q{SELECT work('flood', 'New', 1)});
	advance_clock(1);
}
like(shown('flood', 'type'), qr/^New$/m, 'types that have been idle for an hour make room');
sql(q{SELECT count(work('q' || n, NULL, 1)) FROM generate_series(1, 200) n});
is(sql(q{SELECT count(*), bool_or(queue = 'q200'), bool_or(state = 'failing') FROM queen.pg_stat_queen_job_types}), '64|t|t',
	'with more queues than rows, the latest and the failing are kept');

# ---- what the figures cannot tell

my $codes = q{SELECT FROM queen.collect(); SELECT code FROM queen.list_problems() WHERE queue IN ('broken', 'sound')};

sql(q{SELECT queen.reset_state_stats(); SELECT work('broken', 'A', 20, 'boom'), work('sound', 'A', 1000), work('sound', 'A', 10, 'flaky')});
advance_clock(15);
is(sql($codes), 'failing_jobs', 'neither a failing queue nor a healthy one gets a notice of its retries');
sql(q{SELECT queen.drop_queue('sound')});
resume_clock();
$node->restart;
is(sql($codes), 'retrying_jobs', 'after a restart, the jobs that wait for a retry are still noticed');

sql(q{CREATE DATABASE bytes ENCODING 'SQL_ASCII' LOCALE 'C' TEMPLATE template0});
is( $node->safe_psql('bytes', q{
		CREATE EXTENSION queen;
		SELECT FROM queen.enqueue('q', '1', headers => jsonb_build_object('queen_type', 'x' || repeat(E'\xd0\xb6', 150)));
		SELECT FROM queen.dequeue('q') d, queen.fail(d.message_id, d.receipt, repeat(E'\xd0\xb6', 300));
		SELECT length(type::bytea, 'UTF8'), length(last_error::bytea, 'UTF8'), length(last_cause::bytea, 'UTF8') > 0 FROM queen.pg_stat_queen_job_types}),
	'100|127|t', 'in SQL_ASCII, no character of UTF-8 is cut in half');

check_log($node);
done_testing();
