# The types, arguments and causes of jobs, and selecting jobs by them.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('types', settings => "queen.timers = off\nclient_min_messages = warning\n");
my $session = background($node);
sub sql { return $session->query_safe($_[0]) }

sql(q{
	CREATE FUNCTION failure(statement text) RETURNS text LANGUAGE plpgsql AS $$
	BEGIN
		EXECUTE statement;
		RETURN 'none';
	EXCEPTION WHEN OTHERS THEN
		RETURN SQLSTATE;
	END $$;
	CREATE FUNCTION selected(queue text, headers jsonb) RETURNS numeric RETURN (SELECT sum(count) FROM queen.count_jobs(queue, headers => headers));
	CREATE FUNCTION types(queue text) RETURNS text
	RETURN (SELECT string_agg(concat(state, ':', headers ->> 'queen_type'), ' ' ORDER BY state, headers ->> 'queen_type') FROM queen.list_jobs(queue))});

# ---- what the libraries store ----

my $deep = '[' x 200 . ']' x 200;
foreach (
	[ 'Active Job', '{"job_class": "A", "job_id": "x", "arguments": [42, {"_aj_globalid": "gid://s/O/1"}, {"n": [], "_aj_ruby2_keywords": ["n"]}]}',
		'A', '[42, "gid://s/O/1", {"n": []}]' ],
	[ 'serialized values', '{"job_class": "A", "arguments": [{"_aj_serialized": "S", "value": "paid"}, {"value": 1, "_aj_symbol_keys": []}]}',
		'A', '["paid", {"value": 1}]' ],
	[ 'a mailer', '{"job_class": "ActionMailer::MailDeliveryJob", "arguments": ["M", "hi", "deliver_now", {"args": [1], "_aj_ruby2_keywords": []}]}',
		'M#hi', '["M", "hi", "deliver_now", {"args": [1]}]' ],
	[ 'a mailer without its action', '{"job_class": "ActionMailer::MailDeliveryJob", "arguments": ["M"]}', 'ActionMailer::MailDeliveryJob', '["M"]' ],
	[ 'Celery', '{"task": "s.t", "task_id": "x", "args": [1], "kwargs": {"_aj_to": "ann"}}', 's.t', '[1, {"_aj_to": "ann"}]' ],
	[ 'pickled', '{"task": "s.t", "task_id": "x", "args": "(1, 2)", "kwargs": "{}", "body": "gAQ="}', 's.t', '["(1, 2)"]' ],
	[ 'Django', '{"task": "s.t", "args": [], "kwargs": {}, "priority": 1}', 's.t', '[]' ],
	[ 'only keywords', '{"task": "s.t", "kwargs": {"a": 1}}', 's.t', '[{"a": 1}]' ],
	[ 'fields of the application', '{"task": "t", "args": [1], "customer": 42}', 't' ],
	[ 'malformed arguments', '{"task": "t", "args": {"a": 1}, "kwargs": [2]}', 't' ],
	[ 'deep arguments', qq({"job_class": "A", "arguments": $deep}), 'A' ],
	[ 'encrypted', '{"queen_codec": "aes", "json": "eA=="}', '' ],
	[ 'no task', '{"task": "buy milk", "task_id": 8}', '' ],
	[ 'a scalar', '"job_class"', '' ])
{
	my ($what, $message, $type, $arguments) = @$_;

	is(sql("SELECT queen.job_type('$message', NULL), queen.job_arguments('$message')"), "$type|" . ($arguments // sql("SELECT '$message'::jsonb")), $what);
}
is( sql(q{SELECT string_agg(queen.job_type('{"job_class": "A"}', jsonb_build_object('queen_type', t)), ' ') FROM jsonb_array_elements('["B", "", 1]') t}),
	'B A A', 'the header prevails, if it is a name');

# ---- filters ----

sql(q{
	SELECT queen.enqueue_many('mixed', '[{"message": 1, "type": "A", "key": "k"}, {"payload": "eA==", "type": "A", "delay": 3600}, {"message": {"job_class": "A"}},
		{"message": {"job_class": "A"}, "type": "AB"}, {"message": 2}, {"payload": "eA=="}]');
	SELECT queen.enqueue_array('mixed', ARRAY['{"task": "A", "args": []}']);
	SELECT queen.enqueue_bytes('mixed', '{"job_class":"A","arguments":[NaN]}'), queen.enqueue_bytes('mixed', '{"task": "A", "args": [NaN]}');
	SELECT queen.declare_cron('mixed', 'rule', '@yearly', '{"job_class": "A"}')});
is(sql("SELECT selected('mixed', '$_->[0]')"), $_->[1], "headers => $_->[0]")
  foreach [ '{"queen_type": "A"}', 7 ], [ '{"queen_type": "A", "queen_key": "k"}', 1 ], [ '{"queen_type": false}', 2 ], [ '{"queen_type": null}', 0 ],
  [ '{"queen_type": ""}', 0 ], [ '{"queen_cause": null}', 0 ], [ '{"queen_cause": "no error was reported"}', 0 ], [ '{"queen_id_suffix": null}', 0 ];
is(sql(q{SELECT count(*) FROM queen.list_jobs('mixed') WHERE queen.job_type(message, headers, jsonb_build_object('payload', payload)) = 'A'}),
	7, 'job_type agrees with the filter');
is(sql(q{SELECT count(*) FROM queen.list_jobs('mixed', matching => '$queen_type == "A" || $ == 2')}), 8, 'a predicate knows the type');
is(sql(q{SELECT message FROM queen.list_jobs('mixed', matching => '$ == $queen_type', vars => '{"queen_type": 2}')}), 2, '... unless vars has that name');
is(sql("SELECT count(*), bool_and(f.message_id = j.message_id) FROM queen.list_jobs('mixed') j, queen.list_jobs('mixed', $_) f"), '10|t', "found by $_")
  foreach q{headers => jsonb_build_object('queen_id_suffix', upper(right(j.message_id::text, 8)))},
  q{matching => '$queen_id == $id', vars => jsonb_build_object('id', j.message_id)};
my $short = sql(q{SELECT right(max(id::text), 8) FROM queen.push_batch('log', '[1, 2]') id});
is(sql(qq{SELECT message FROM queen.list_messages('log', headers => '{"queen_id_suffix": "$short"}')}), 2, 'a short id in a log');
sql(q{SELECT queen.enqueue('long', '1', headers => jsonb_build_object('queen_type', repeat('x', 300)))});
is(sql(q{SELECT selected('long', jsonb_build_object('queen_type', repeat('x', n))) FROM unnest('{199, 200, 250}'::int[]) n}), "0\n1\n1", '200 bytes count');

sql(q{SELECT queen.fail(message_id, receipt, 'broken') FROM queen.dequeue('mixed', 100)});
is(sql(q{SELECT type, count FROM queen.list_job_causes('mixed', 'dead')}), "A|5\n|2\nAB|1", 'dead jobs by type');
is(sql(q{SELECT queen.delete_dead('mixed', headers => '{"queen_cause": "other"}')}), 0, 'dead letters of another cause stay');
is(sql(q{SELECT queen.retry_dead('mixed', headers => '{"queen_type": "A", "queen_cause": "broken"}')}), 5, 'retry_dead by type and cause');
is(sql(q{SELECT queen.cancel_jobs('mixed', headers => '{"queen_type": "A"}')}), 7, 'cancel_jobs by type');

sql(q{
	SELECT queen.enqueue('held', m, key => 'k') FROM jsonb_array_elements('[{"job_class": "A"}, {"job_class": "B"}, 1]') m;
	SELECT queen.configure_key('held', 'k', '{"max_in_flight_per_key": 1}')});
is(sql("CALL queen.erase('held', key => 'k', headers => '$_->[0]'); SELECT key FROM queen.list_key_limits('held')"),
	"$_->[1]\nk", "erasing by $_->[0] keeps the key's limits")
  foreach [ '{"queen_type": "A"}', 1 ], [ '{"queen_type": false}', 1 ], [ '{"queen_id_suffix": "000000000000"}', 0 ];

# ---- by time, by flow, and by an error in any case ----

sql(q{SELECT queen.enqueue('timed', to_jsonb(n)) FROM generate_series(1, 3) n;
	SELECT queen.retry(message_id, receipt, '1 hour', 'Timeout') FROM queen.dequeue('timed'); SELECT pg_sleep(0.01)});
my $as_of = sql(q{SELECT quote_literal(jsonb_build_object('queen_as_of', clock_timestamp()))});
sql(q{SELECT pg_sleep(0.01); SELECT queen.retry(message_id, receipt, '1 hour', 'timeout') FROM queen.dequeue('timed');
	SELECT queen.enqueue('timed', '4'), queen.enqueue('timed', '5', delay => '1 day')});
is(sql(qq{SELECT string_agg(message::text, ' ' ORDER BY message) FROM queen.list_jobs('timed', $_->[0])}), $_->[1], $_->[2])
  foreach [ "headers => $as_of", '1 2 3', 'the jobs that existed then' ],
  [ "'retrying', headers => $as_of", 1, '... and in a state, not those that have run since' ],
  [ "error => 'imeout', headers => $as_of", 1, '... nor by an error' ],
  [ q{headers => '{"queen_error": "TIMEOUT"}'}, '1 2', 'an error in any case' ], [ "error => 'timeout'", 2, '... or exactly' ];
is( sql(q{SELECT sum(count) FROM queen.count_jobs('timed',
		headers => jsonb_build_object('queen_ids', ARRAY(SELECT message_id FROM queen.list_jobs('timed', 'retrying'))::text))}),
	2, 'by ids');
is(sql(qq{SELECT sum(count) FROM queen.count_jobs('timed', 'scheduled, running, retrying, waiting, dead', headers => $as_of)}),
	1, 'a count that walks more states than it names is bound alike');
is(sql(qq{SELECT queen.cancel_jobs('timed', headers => $as_of)}), 3, 'cancel_jobs leaves the later ones');

sql(q{SELECT queen.enqueue('linked', '0'), count(*) FROM queen.enqueue_flow('[{"queue": "linked", "name": "a", "message": 1},
	{"queue": "after", "message": 2, "needs": ["a"]}, {"queue": "after", "message": 3, "needs": ["a"], "on_failure": "run"}]')});
is( sql(q{SELECT j.message, d.message FROM queen.list_jobs('linked', headers => '{"queen_in_flow": true}') j
		LEFT JOIN queen.list_steps('linked', j.message_id, '{"only": "strict"}') s ON true LEFT JOIN queen.get_job('after', coalesce(s.message_id, j.message_id)) d ON true}),
	'1|2', 'the jobs in a flow, and the dependents that cannot do without them');
sql(q{SELECT queen.fail(message_id, receipt, 'broken') FROM queen.dequeue('linked', 2)});
is(sql(q{SELECT message FROM queen.search_dead('linked', headers => '{"queen_in_flow": true}')}), 1, 'dead letters in a flow');

# ---- the type stays ----

my $worker = q{'00000000-0000-4000-8000-000000000001'};
sub report
{
	return qq{SELECT queen.worker_report($worker, json_agg(jsonb_build_object('id', d -> 'id', 'lease', d -> 'lease') || jsonb_build_object($_[0])))
		FROM json_array_elements(queen.worker_take($worker, '{life}', '{NULL}', 1) -> 'deliveries') d};
}
sub run_job { return "SELECT queen.run_job(queue, message_id, $_[0]) FROM queen.list_jobs('life')" }

foreach (
	[ 'a delay', q{SELECT queen.enqueue_many('life', '[{"message": {"job_class": "A"}, "type": "A", "delay": 3600}]')}, 'scheduled:A' ],
	[ 'run_job with headers', run_job(q{headers => '{"a": 1}'}), 'ready:A' ],
	[ 'a retry with headers', report(q{'outcome', 'retry', 'delay', 3600, 'headers', '{"b": 1}'}), 'retrying:A' ],
	[ 'a corrected class', run_job(q{message => '{"job_class": "B"}'}), 'ready:B' ],
	[ 'a corrected type', run_job(q{headers => '{"queen_type": "C"}'}), 'ready:C' ],
	[ 'a corrected class that is not the type', run_job(q{message => '{"job_class": "D"}'}), 'ready:C' ],
	[ 'a replacement', report(q{'outcome', 'replace', 'send', '[{"queue": "life", "message": 1, "type": "E"}]'}), 'ready:E' ],
	[ 'death', report(q{'outcome', 'fail'}), 'dead:E' ],
	[ 'retry_dead', q{SELECT queen.retry_dead('life', before => 'infinity'), queen.configure('life', '{"keep_finished": "1 h"}')}, 'ready:E' ],
	[ 'completion', report(q{'outcome', 'complete'}), 'completed:E' ])
{
	sql($_->[1]);
	is(sql(q{SELECT types('life')}), $_->[2], "the type after $_->[0]");
}
sql(qq{
	SELECT queen.declare_cron('rules', 'a', '\@yearly', '1', options => '{"type": "A"}');
	SELECT queen.worker_declare($worker, '{"cron": {"prefix": "b", "rules": [{"queue": "rules", "name": "b", "cron": "\@yearly", "type": "B"}]}}');
	SELECT queen.run_job(queue, message_id) FROM queen.list_jobs('rules');
	CREATE TABLE exported AS SELECT string_agg(line, chr(10)) AS lines FROM queen.export_queue('rules') line;
	SELECT queen.import_queue('imported', lines, new_ids => true) FROM exported});
is(sql("SELECT types('$_')"), 'ready:A ready:B scheduled:A scheduled:B', "the types of cron rules and their jobs: $_") foreach qw(rules imported);

# ---- causes ----

sql(q{
	SELECT queen.enqueue_many('failing', jsonb_agg(jsonb_build_object('message', n, 'type', CASE WHEN n <= 7 THEN 'A' WHEN n <= 9 THEN 'B' END)))
	FROM generate_series(1, 11) n;
	SELECT queen.retry(message_id, receipt, delay => n * interval '1 h',
		error => CASE WHEN n BETWEEN 5 AND 7 THEN 'timeout after 5 ms, twice' WHEN n < 10 THEN format('timeout after %s ms', n) END)
	FROM queen.dequeue('failing', 10), CAST(message AS int) n});
my $causes = q{SELECT type, cause, count FROM queen.list_job_causes('failing'};
my $all = "A|timeout after ? ms|4\nA|timeout after ? ms, twice|3\nB|timeout after ? ms|2\n|no error was reported|1";
is(sql("$causes)"), $all, 'retrying jobs by type and cause');
is(sql("$causes, 'ready, retrying')"), $all, 'a job that has not failed has no cause');
is(sql("$causes, type => 'B')"), 'B|timeout after ? ms|2', 'of one type');
is(sql("$causes, max_rows => 1)"), "A|timeout after ? ms|4\n||6", 'the others share a row');
is( sql(q{
		SELECT count(*) FROM queen.list_job_causes('failing') c WHERE (count, first_failed_at, last_failed_at, next_run_at, true) = (
			SELECT count(*), min(started_at), max(started_at), min(run_at), bool_or(message_id = example_message_id AND last_error IS NOT DISTINCT FROM example_error)
			FROM queen.list_jobs('failing', headers => jsonb_build_object('queen_type', coalesce(to_jsonb(type), 'false'), 'queen_cause', cause)))}),
	4, 'each row selects exactly its jobs');
is( sql(q{
		WITH RECURSIVE page AS (
			SELECT * FROM queen.list_job_causes('failing', options => '{"max_examined": 3}')
			UNION ALL
			SELECT c.* FROM page p, queen.list_job_causes('failing', options => jsonb_build_object('max_examined', 3, 'after', p.resume_after)) c
			WHERE p.resume_after IS NOT NULL)
		SELECT sum(count), count(resume_after) FROM page}),
	'10|3', 'calls that stop early add up');
sql(q{SELECT queen.run_job(queue, message_id) FROM queen.list_jobs('failing', containing => '1')});
is(sql(q{SELECT message FROM queen.list_jobs('failing', 'ready', headers => '{"queen_cause": true}')}), 1, 'a retry that is due can be told from a new job');
is(sql(q{SELECT queen.cancel_jobs('failing', headers => jsonb_build_object('queen_cause', queen.error_cause('timeout after 77 ms')))}), 6, 'cancel_jobs by cause');
sql(q{
	SELECT queen.enqueue_batch('put_off', '[1, 2, 3]');
	SELECT queen.worker_report(NULL, json_agg(json_build_object('id', message_id, 'lease', receipt, 'delay', 0,
		'outcome', CASE message WHEN '3' THEN 'retry' ELSE 'postpone' END, 'error', CASE WHEN message <> '3' THEN 'busy' END))) FROM queen.dequeue('put_off', 3);
	SELECT queen.dequeue('put_off')});
is(sql(q{SELECT message FROM queen.list_jobs('put_off', headers => '{"queen_cause": true}')}), 3, 'a failure needs no error, and the reason for a postponement is none');
sql(q{
	SELECT count(*) FROM queen.enqueue_many('many', (SELECT jsonb_agg(jsonb_build_object('message', n, 'type', n::text)) FROM generate_series(1, 10010) n));
	SELECT count(queen.retry(message_id, receipt, delay => '1 h')) FROM unnest('{10000, 10}'::int[]) n, queen.dequeue('many', n, '1 h')});
is(sql(q{SELECT count(*), sum(count) FROM queen.list_job_causes('many', max_rows => 20000)}), '10001|10010', 'the number of groups is bounded');

is(sql("SELECT failure(\$\$SELECT queen.$_->[0]\$\$)"), $_->[1] // '22023', $_->[0])
  foreach [q{enqueue_many('q', '[{"message": 1, "type": ""}]')}], [q{enqueue_many('q', '[{"message": 1, "type": 1}]')}],
  [q{cancel_jobs('many', headers => '{"queen_id_suffix": "1"}')}], [q{job_type('1', NULL, '{"a": 1}')}], [q{job_arguments('1', '{"a": 1}')}],
  [q{list_job_causes('many', 'broken')}], [q{list_job_causes('many', options => '{"after": "x"}')}], [q{list_job_causes('many', options => '{"max_examined": 0}')}],
  [ q{list_job_causes('many', NULL)}, '22004' ], [ q{list_job_causes('log')}, '42809' ], [ q{list_job_causes('absent')}, '42704' ];

$session->quit;
check_log($node);
$node->stop;
done_testing;
