# Hostile jobs through every path, as roles with few rights: no path stores what enqueue refuses. QUEEN_SEED repeats a run.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Queen;
use Test::More;

my $seed = $ENV{QUEEN_SEED} // int rand 1e6;
note "seed $seed";
my $node = new_node('one_way_in');
sub sql { return $node->safe_psql('postgres', $_[0]); }

sql(<<'SQL');
CREATE ROLE sender; CREATE ROLE consumer; CREATE ROLE neighbor; CREATE ROLE keeper;
SELECT queen.create_queue('q', 'work', '{"record_producer": true}');
SELECT queen.grant_producer('sender', 'q'), queen.grant_consumer('sender', 'q'), queen.grant_consumer('consumer', 'q'),
	queen.grant_admin('neighbor', 'next door'), queen.grant_admin('keeper', 'q');
SELECT queen.grant_producer(role, 'own') FROM unnest('{sender, consumer, neighbor, keeper}'::text[]) role;

CREATE FUNCTION report(id uuid, receipt uuid, fields jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM queen.worker_report(NULL, jsonb_build_array(jsonb_build_object('id', id, 'lease', receipt) || fields)::json);
END $$;
CREATE FUNCTION job(message text, headers text, more text DEFAULT '') RETURNS text
RETURN format('{"message": %s, "headers": %s%s}', message, headers, more);
CREATE FUNCTION opening(message text, headers text) RETURNS text
RETURN format('[{"queue": "own", "id": "g", "send": %s}, {"queue": "own", "id": "g", "size": 0, "send_to": "q"}]', job(message, headers));
CREATE FUNCTION import(line text, message text, headers text) RETURNS jsonb RETURN queen.import_queue('q', concat_ws(E'\n',
	format('{"type": "queue", "format": "queen-export", "version": 1, "export_id": "%s", "queue": "x", "kind": "work", "options": {}}', '01a2b3b2-8e6a-721c-8cde-9220ae55b777'),
	job(message, headers, ', ' || replace(replace(line, '@', '"2030-01-01Z"'), '#', '"01a2b3b2-8dba-76dd-bd69-2f08cb6526c2"')),
	format('{"type": "end", "counts": {%s: 1}}', substring(line FROM '"type": ("\w+")'))), append => true);

-- $1 is the message, $2 the headers, $3 a running job, $4 its receipt, $5 a dead job.
CREATE TABLE paths (name, needs_admin, statement) AS VALUES
	('enqueue', false, $$queen.enqueue('q', $1::jsonb, headers => $2::jsonb)$$),
	('delay', false, $$queen.enqueue('q', $1::jsonb, headers => $2::jsonb, delay => '1 h')$$),
	('replace', false, $$queen.enqueue('q', $1::jsonb, headers => $2::jsonb, dedup_key => 'k', on_duplicate => 'replace', type => 't')$$),
	('bytes', false, $$queen.enqueue_bytes('q', 'x', headers => $2::jsonb || $1::jsonb)$$),
	('batch', false, $$queen.enqueue_batch('q', jsonb_build_array($1::jsonb || jsonb_build_object('h', $2::jsonb)))$$),
	('array', false, $$queen.enqueue_array('q', ARRAY['1', $1], headers => ARRAY[$2, $2])$$),
	('many', false, $$queen.enqueue_many('q', jsonb_build_array(job($1, $2)::jsonb))$$),
	('flow', false, $$queen.enqueue_flow(jsonb_build_array(job($1, $2, ', "queue": "q"')::jsonb))$$),
	('children', false, $$queen.enqueue_children($3, $4, 's', jsonb_build_array(job($1, $2)::jsonb))$$),
	('timer', false, $$queen.schedule('q', 't', $1::jsonb, delay => '1 h', headers => $2::jsonb)$$),
	('cron', false, $$queen.declare_cron('q', 'c', '@yearly', $1::jsonb, headers => $2::jsonb)$$),
	('group', false, $$queen.write_results(opening($1, $2)::json)$$),
	('group in a report', false, $$report($3, $4, jsonb_build_object('outcome', 'extend', 'results', opening($1, $2)))$$),
	('send', false, $$report($3, $4, jsonb_build_object('outcome', 'complete', 'send', '[' || job($1, $2, ', "queue": "q"') || ']'))$$),
	('rewrite', false, $$report($3, $4, jsonb_build_object('outcome', 'retry', 'message', $1, 'headers', $2))$$),
	('run_job', true, $$queen.run_job('q', $5, message => $1::jsonb, headers => $2::jsonb)$$),
	('import of a job', true, $$import('"type": "job", "message_id": #, "state": "ready", "priority": "low", "attempts": 0, "enqueued_at": @, "expires_at": "2031-01-01Z"', $1, $2)$$),
	('import of a timer', true, $$import('"type": "timer", "timer_key": "t", "message_id": #, "partition": "Default", "deliver_at": @, "attempts": 0, "created_at": @, "updated_at": @', $1, $2)$$),
	('import of a letter, retry_dead', true, $$import('"type": "dead_letter", "message_id": #, "kind": "work", "priority": "low", "attempts": 1, "error": "imported", "enqueued_at": @, "dead_at": @', $1, $2),
		queen.retry_dead('q', error => 'imported')$$);

CREATE FUNCTION nested(depth int) RETURNS text RETURN repeat('[', depth) || repeat(']', depth);
CREATE FUNCTION value(is_hostile boolean) RETURNS text RETURN CASE
	WHEN is_hostile AND random() < 0.5 THEN nested(10001 + (random() * 1000)::int)
	WHEN is_hostile THEN '[' || repeat('1e131071,', 5200 + (random() * 4000)::int) || '1]'
	WHEN random() < 0.5 THEN nested(1 + (random() * 9000)::int)
	ELSE to_json(repeat('x', (random() * 100000)::int))::text END;
CREATE TABLE jobs (kind text, is_storable boolean, message text, headers text);
CREATE VIEW stored AS
	SELECT coalesce(message, message_text::jsonb) AS message, headers FROM queen.messages
	UNION ALL SELECT coalesce(message, message_text::jsonb), headers FROM queen.log_timers
	UNION ALL SELECT message, headers FROM queen.log_timer_rules
	UNION ALL SELECT message, headers FROM queen.dead_letters;

-- What is wrong after a role has sent a job along a path, or null.
CREATE FUNCTION fault(path paths, job jobs, role text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	may_send boolean := role = 'keeper' OR (role = 'sender' AND NOT path.needs_admin);
	held record; found record; dead uuid; refusal text := '';
BEGIN
	PERFORM queen.enqueue_batch('q', '[1, 2]');
	SELECT message_id INTO dead FROM queen.dequeue('q') WHERE queen.fail(message_id, receipt);
	SELECT * INTO held FROM queen.dequeue('q');
	BEGIN
		PERFORM set_config('role', role, true);
		EXECUTE 'SELECT ' || path.statement USING job.message, job.headers, held.message_id, held.receipt, dead;
		PERFORM set_config('role', 'none', true);
	EXCEPTION WHEN OTHERS THEN
		refusal := SQLSTATE || ' ' || SQLERRM;
	END;
	SELECT count(*) AS jobs, bool_or(headers -> 'queen_results' @> '[{"queue": "foreign"}]') AS reaches,
		bool_or(headers ->> 'queen_producer' IS DISTINCT FROM role) AS is_forged
	INTO found FROM stored WHERE message ? 'mark' OR headers ? 'mark';
	RAISE EXCEPTION '%', CASE
		WHEN length(refusal) > 200 THEN 'a long refusal'
		WHEN found.jobs > 0 AND NOT may_send THEN 'stored without the privilege'
		WHEN found.jobs > 0 AND NOT job.is_storable THEN 'stored'
		WHEN found.jobs = 0 AND may_send AND job.is_storable THEN 'not stored: ' || refusal
		WHEN found.reaches THEN 'it names foreign results'
		WHEN found.is_forged AND path.name NOT LIKE 'import%' THEN 'it names another producer'
		ELSE '' END;
EXCEPTION WHEN raise_exception THEN
	RETURN nullif(SQLERRM, '');
END $$;
SQL

sql(qq{SELECT setseed($seed / 1e6);
INSERT INTO jobs SELECT kind, kind NOT LIKE 'hostile%', format('{"mark": 1, "m": %s}', value(kind = 'hostile message')),
	format('{"h": %s%s}', value(kind = 'hostile headers'), CASE kind WHEN 'reserved headers' THEN
		', "queen_producer": "postgres", "queen_results": [{"queue": "own", "id": "a"}, {"queue": "foreign", "id": "b"}]' END)
FROM unnest('{plain, reserved headers, hostile message, hostile headers}'::text[]) kind, generate_series(1, 2)});

is(sql(q{SELECT name, kind, role, fault FROM paths p, jobs j, unnest('{sender, consumer, neighbor, keeper}'::text[]) role, fault(p, j, role)
	WHERE fault IS NOT NULL}), '', 'each path stores what enqueue stores, and nothing else');

for my $writes ('1', '[{"queue": "own"}]', '[{"queue": "own", "id": "a", "state": "completed"}]', '[{"queue": "own", "id": "a", "ttl": 0}]')
{
	$node->psql('postgres', qq{SELECT queen.enqueue('q', '1', headers => '{"queen_results": $writes}')}, stderr => \my $error);
	like($error, qr/invalid header queen_results|ttl of a result/, "results that the server could not end are refused: $writes");
}

done_testing();
