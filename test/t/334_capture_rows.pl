# Captures: the events of each way to write a table, their JSON, and the options.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Capture;
use Queen;
use Test::More;

my $node = capture_node();
my $content = q{event - 'source'};

sub captured
{
	my ($table, $columns, $options) = @_;

	$options //= '"partitions": 1';
	return sql("CREATE TABLE $table ($columns); SELECT queen.declare_capture('$table', '$table', '{$options}')");
}

# ---- statements ----

is(captured('t', 'id int PRIMARY KEY, v text'), 't', 'a new capture is a change');
is(sql(q{SELECT options ->> 'max_deliveries' FROM queen.describe_queues()}), 'unlimited', 'its queue never buries an event');
sql(q{INSERT INTO t VALUES (1, 'a'); UPDATE t SET v = 'b'; DELETE FROM t});
is( events('t', $content),
	'{"op": "c", "after": {"v": "a", "id": 1}, "before": null} {"op": "u", "after": {"v": "b", "id": 1}, "before": {"id": 1}} '
	  . '{"op": "d", "after": null, "before": {"id": 1}}',
	'insert, update and delete');
my $xid = sql(q{INSERT INTO t VALUES (1, 'a') RETURNING pg_current_xact_id()});
is(events('t', q{event -> 'source'}), qq({"txId": $xid, "table": "t", "schema": "public"}), 'the source');

for (
	['UPDATE t SET v = v', '', 'an update that changes nothing'],
	['UPDATE t SET id = 2', 'd:1 c:2', 'a changed key'],
	["COPY t FROM stdin;\n3\tc\n4\td\n\\.\n", 'c:3 c:4', 'COPY'],
	[q{INSERT INTO t VALUES (4, 'e'), (5, 'f') ON CONFLICT (id) DO UPDATE SET v = excluded.v}, 'u:4 c:5', 'ON CONFLICT DO UPDATE'],
	[q{INSERT INTO t VALUES (4, 'g') ON CONFLICT DO NOTHING}, '', 'ON CONFLICT DO NOTHING'],
	[   q{MERGE INTO t USING (VALUES (2), (3), (6)) s (id) ON t.id = s.id WHEN MATCHED AND s.id = 2 THEN DELETE
			WHEN MATCHED THEN UPDATE SET v = 'h' WHEN NOT MATCHED THEN INSERT VALUES (s.id)}, 'd:2 u:3 c:6', 'MERGE'],
	['BEGIN; INSERT INTO t VALUES (7); SAVEPOINT s; INSERT INTO t VALUES (8); TRUNCATE t; ROLLBACK TO s; INSERT INTO t VALUES (9); COMMIT',
		'c:7 c:9', 'a savepoint'],
	['BEGIN; DELETE FROM t; ROLLBACK', '', 'a rollback'],
	['DELETE FROM t WHERE id < 7', undef, undef],
	['BEGIN; INSERT INTO t VALUES (1); TRUNCATE t; INSERT INTO t VALUES (7); COMMIT', 'c:1 d:7 d:9 d:1 c:7', 'TRUNCATE deletes each row'])
{
	my ($script, $expected, $name) = @$_;

	sql($script);
	my $events = events('t');
	is($events, $expected, $name) if defined $name;
}
is_complete('t', 'the events add up to the table');

my $old = background($node);
$old->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
sql('INSERT INTO t VALUES (8)');
$old->query_safe('TRUNCATE t; COMMIT');
$old->quit;
is(events('t'), 'c:8 d:7 d:8', 'TRUNCATE also deletes the rows that its snapshot does not see');

sql('CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1), (2), (3)');
captured('child', 'id int PRIMARY KEY, parent int REFERENCES parent ON DELETE CASCADE ON UPDATE CASCADE');
sql('INSERT INTO child VALUES (1, 1), (2, 2); DELETE FROM parent WHERE id = 1; UPDATE parent SET id = 4 WHERE id = 2; TRUNCATE parent CASCADE');
is(events('child'), 'c:1 c:2 d:1 u:2 d:2', 'cascades');

captured('many', 'a text, b int, v int, PRIMARY KEY (b, a)', '');
sql(q{SET queen.push_buffer_size = '64kB'; INSERT INTO many SELECT n % 7, n / 7, n FROM generate_series(1, 3000) n;
	UPDATE many SET v = -v WHERE v % 2 = 0; UPDATE many SET a = a || 'x' WHERE v % 3 = 0; TRUNCATE many; INSERT INTO many VALUES (1, 1, 1)});
is_complete('many', 'a composite key, with more events than the buffer holds', 'a, b');
is(sql(q{SELECT count(DISTINCT partition) FROM seen WHERE queue = 'many'}), 64, 'in 64 partitions');

# Stored events and new ones must agree, in all versions and on all machines.
captured('fixed', 'id text PRIMARY KEY', '"partitions": 10000');
sql(q{INSERT INTO fixed VALUES ('1'), ('ann')});
is(sql(q{SELECT string_agg(partition, ' ' ORDER BY event #>> '{after, id}') FROM fetch_events('fixed')}), '5967 3093', 'the partitions of two keys');

# ---- other triggers ----

captured('nested', 'id int PRIMARY KEY, v int');
sql(q{
	CREATE FUNCTION run() RETURNS trigger LANGUAGE plpgsql AS $$
	BEGIN
		EXECUTE TG_ARGV[0] USING coalesce(NEW.id, OLD.id);
		RETURN coalesce(NEW, OLD);
	END $$});
for (
	['AFTER UPDATE', 'UPDATE nested SET v = v + 10 WHERE id = $1', 'UPDATE nested SET v = 1', 'u:1 u:1 u:2 u:2', 'updates its own row'],
	['AFTER UPDATE', 'UPDATE nested SET v = v + 10 WHERE id = $1 + 1', 'UPDATE nested SET v = 1', 'u:1 u:2 u:2 r:2', 'updates a later row'],
	['AFTER UPDATE', 'DELETE FROM nested WHERE id = $1 + 1', 'UPDATE nested SET v = 1', 'u:1 d:2 u:2 d:2', 'deletes a later row'],
	['AFTER UPDATE', 'UPDATE nested SET id = 9 WHERE id = $1 + 1', 'UPDATE nested SET v = 1', 'u:1 d:2 c:9 u:2 d:2', 'changes a later key'],
	['AFTER DELETE', 'INSERT INTO nested SELECT 2, 5 WHERE $1 = 1', 'DELETE FROM nested', 'd:1 c:2 d:2 r:2', 'restores a deleted row'],
	['BEFORE INSERT', 'DELETE FROM nested WHERE id = $1', 'INSERT INTO nested VALUES (2, 5)', 'd:2 c:2', 'makes room for a row'],
	['BEFORE UPDATE', 'UPDATE nested SET v = v + 10 WHERE id = $1 - 1', 'UPDATE nested SET v = 1', 'u:1 u:1 r:1 u:2', 'updates an earlier row'])
{
	my ($when, $action, $statement, $expected, $name) = @$_;

	sql('TRUNCATE nested; INSERT INTO nested VALUES (1, 0), (2, 0)');
	events('nested');
	sql(qq{CREATE TRIGGER other $when ON nested FOR EACH ROW WHEN (pg_trigger_depth() = 0) EXECUTE FUNCTION run('$action');
		$statement; DROP TRIGGER other ON nested});
	is(events('nested'), $expected, "another trigger $name");
	is_complete('nested', 'and the last event of each key is its row');
}
sql(q{CREATE FUNCTION bump(i int) RETURNS void LANGUAGE sql AS 'UPDATE nested SET v = v + 1 WHERE id = i';
	WITH added AS (INSERT INTO nested VALUES (20, 0), (21, 0) RETURNING id) SELECT bump(id) FROM added});
is_complete('nested', 'a function changes what its statement has inserted');

# ---- JSON ----

sql(q{CREATE TYPE mood AS ENUM ('glad'); CREATE TYPE pair AS (at timestamptz, f float8); CREATE DOMAIN amount AS numeric});
captured('typed', q{
	id timestamptz PRIMARY KEY, "a ""b" text, b bool, n amount, f float8, nan numeric, d date, ts timestamp, i interval, by bytea, j json, jb jsonb,
	m mood, ms mood[], p pair, r tstzrange, ats timestamptz[], c regclass, ch char(3), twice numeric GENERATED ALWAYS AS (n * 2) STORED, nothing int}, '');
my $insert = q{INSERT INTO public.typed VALUES ('2030-01-02 03:04:05+00', E'é\n\\\\', true, 1.50, 0.1::float8 + 0.2, 'NaN', '2030-01-02', 'infinity', '1 day 2 min',
	'\x00ff', '{"a": 1, "a": 2}', '[1]', 'glad', '{glad}', ROW('2030-01-02 03:04:05+00', 1 / 3::float8), '[2030-01-02 00:00+00,)', '{{2030-01-02 00:00+00}}', 'public.t', 'x')};
my $settings = q{SET TimeZone = 'Asia/Tokyo'; SET DateStyle = 'German'; SET IntervalStyle = 'iso_8601'; SET extra_float_digits = -3;
	SET bytea_output = 'escape'; SET quote_all_identifiers = on};
sql($insert);
is(sql(q{SET TimeZone = 'UTC'; SELECT event -> 'after' = to_jsonb(t) || '{"c": "public.t"}' FROM fetch_events('typed'), typed t}), 't', 'values are those of to_jsonb');
is(sql("$settings; DELETE FROM typed; BEGIN; $insert; SHOW TimeZone; SHOW search_path; COMMIT"), qq{Asia/Tokyo\n"\$user", public}, "the writer's settings stay");
events('typed');
is(sql(q{SELECT count(*), count(DISTINCT event -> 'after'), count(DISTINCT partition) FROM seen WHERE queue = 'typed' AND event ->> 'op' = 'c'}),
	'2|1|1', 'and change neither an event nor its partition');
sql(q{UPDATE typed SET j = '["\u0000", "\ud800", "\u0041"]'});
is(events('typed', q{event #> '{after, j}'}), '["\\\\u0000", "\\\\ud800", "A"]', 'escapes that jsonb refuses stay text');
sql(q{UPDATE typed SET j = '[1e999999]'});
is(events('typed', q{event #> '{after, j}'}), '"[1e999999]"', 'json with a number that jsonb refuses becomes a string');
sql(q{CALL queen.backfill('typed', 'typed')});
is(events('typed', q{event #> '{after, j}'}), '"[1e999999]"', 'also in a backfill');

captured('scaled', 'id numeric PRIMARY KEY');
sql('INSERT INTO scaled VALUES (1.0); UPDATE scaled SET id = 1.00');
is(events('scaled'), 'c:1.0 u:1.00', 'another scale is the same key');

captured('toasted', 'id int PRIMARY KEY, big text, v int', '"old": true');
sql(q{INSERT INTO toasted SELECT 1, string_agg(md5(n::text), '') FROM generate_series(1, 40000) n; UPDATE toasted SET v = 1; UPDATE toasted SET big = big || ''; TRUNCATE toasted});
is(events('toasted', q{concat(event ->> 'op', length(event #>> '{before, big}'), '/', length(event #>> '{after, big}'))}),
	'c/1280000 u1280000/1280000 d1280000/', 'toasted values are complete, also with the option old');

# ---- options ----

captured('narrow', 'id int PRIMARY KEY, a int, secret text', '"columns": ["a"], "partitions": 1');
sql(q{INSERT INTO narrow VALUES (1, 1, 'x'); UPDATE narrow SET secret = 'y'; UPDATE narrow SET a = 2});
is(events('narrow', q{event -> 'after'}), '{"a": 1, "id": 1} {"a": 2, "id": 1}', 'columns: the key is added, and other columns cause no event');

my $writer = background($node);
$writer->query_safe('BEGIN; INSERT INTO narrow VALUES (2)');
is(sql(q{SELECT queen.declare_capture('narrow', 'narrow', '{"columns": ["a"]}')}), 'f', 'the same declaration waits for no writer');
$writer->query_safe('ROLLBACK');
$writer->quit;
is(sql(q{SELECT queen.declare_capture('narrow', 'narrow', '{"operations": ["insert", "delete"]}')}), 't', 'other options replace the first');
sql('INSERT INTO narrow VALUES (2); UPDATE narrow SET a = 3; DELETE FROM narrow WHERE id = 1; TRUNCATE narrow');
is(events('narrow'), 'c:2 d:1', 'operations');
is( sql(q{SELECT * FROM queen.list_captures() WHERE queue = 'narrow'}),
	'narrow|narrow|{"operations": ["insert", "delete"], "partitions": 1, "partition_by": ["id"]}|', 'list_captures');

like(error_of(q{CREATE TABLE lines (id int PRIMARY KEY, b int, a text); SELECT queen.declare_capture('lines', 'lines', '{"partition_by": ["b", "a"]}')}),
	qr/NOTICE: .*column "b" counts as a part of the key/, 'partition_by outside the primary key');
sql('INSERT INTO lines VALUES (1, 1, 1), (2, 1, 1), (3, NULL, NULL); UPDATE lines SET b = 2 WHERE id = 2');
is_complete('lines', 'a row that changes its partition', 'id, a, b');
is(sql(q{SELECT count(DISTINCT partition) FROM seen WHERE queue IN ('lines', 'many') AND key_of(event, '{a, b}') = '["1", 1]'}),
	1, 'equal values choose the same partition in all tables');

sql(q{SELECT queen.declare_capture('t', 'second'); SELECT queen.declare_capture('narrow', 'second'); INSERT INTO t VALUES (1); INSERT INTO narrow VALUES (1)});
is(events('t') . ' ' . events('second', q{event #>> '{source, table}'}), 'c:1 t narrow', 'a table with two queues, and a queue with two tables');
is(sql(q{SELECT queen.drop_capture('t', 'second'), queen.drop_capture('t', 'second'); TRUNCATE t}), 't|f', 'drop_capture');
is(events('t') . events('second'), 'd:1', 'leaves the other capture');
is(sql(q{SELECT queen.drop_capture('t', 't'); SELECT count(*) FROM pg_trigger WHERE tgrelid = 't'::regclass}), "t\n0", 'the last one leaves no trigger');

captured('huge', 'id int PRIMARY KEY', '"partitions": 3, "truncate_event": true');
sql('INSERT INTO huge SELECT generate_series(1, 20); TRUNCATE huge; INSERT INTO huge VALUES (1)');
is(sql(q{SELECT string_agg(ops, ' ' ORDER BY ops) FROM (SELECT regexp_replace(string_agg(event ->> 'op', '' ORDER BY n), '^c+', '') AS ops
	FROM fetch_events('huge') GROUP BY partition) p}), 't t tc', 'truncate_event: one event in each partition, in order with the others');
is(sql(q{SELECT DISTINCT event #- '{source, txId}' FROM seen WHERE event ->> 'op' = 't'}),
	'{"op": "t", "after": null, "before": null, "source": {"table": "huge", "schema": "public"}}', 'which has no row');

# ---- refusals ----

sql(q{
	CREATE TABLE keyless (id int UNIQUE); CREATE TABLE deferred (id int PRIMARY KEY DEFERRABLE); CREATE UNLOGGED TABLE unlogged (id int PRIMARY KEY);
	CREATE VIEW a_view AS TABLE t; CREATE TABLE base (id int PRIMARY KEY); CREATE TABLE derived () INHERITS (base); SELECT queen.create_queue('jobs', 'work')});
fails("SELECT queen.declare_capture($_->[0])", $_->[1], $_->[2]) for (
	[q{'keyless', 'q'}, '55000', 'no suitable primary key.*HINT'],
	[q{'deferred', 'q'}, '55000', 'no suitable primary key.*DEFERRABLE'],
	[q{'unlogged', 'q'}, '0A000', 'temporary or unlogged'],
	[q{'a_view', 'q'}, '42809', 'not an ordinary or partitioned table'],
	[q{'base', 'q'}, '0A000', 'other tables inherit'],
	[q{'queen.queues', 'q'}, '42809', 'written without triggers'],
	[q{'pg_class', 'q'}, '42809', 'written without triggers'],
	[q{1, 'q'}, '42P01', 'does not exist'],
	[q{NULL, 'q'}, '22004', 'source'],
	[q{'t', ''}, '22023', 'queue'],
	[q{'t', 'jobs'}, '42809', 'only be captured into a log'],
	[q{'t', 'q', '{"colums": ["v"]}'}, '22023', 'unknown option'],
	[q{'t', 'q', '{"columns": []}'}, '22023', 'one or more strings'],
	[q{'t', 'q', '{"columns": [1]}'}, '22023', 'one or more strings'],
	[q{'t', 'q', '{"columns": "V"}'}, '42703', 'no stored column "V"'],
	[q{'t', 'q', '{"partition_by": "ctid"}'}, '42703', 'no stored column'],
	[q{'t', 'q', '{"operations": ["upsert"]}'}, '22023', 'upsert'],
	[q{'t', 'q', '{"partitions": 0}'}, '22023', 'out of range'],
	[q{'many', 'many', '{"partitions": 8}'}, '55000', 'cannot change'],
	[q{'many', 'many', '{"partition_by": "a"}'}, '55000', 'cannot change']);
is(sql(q{SELECT count(*) FROM pg_trigger WHERE tgrelid = 't'::regclass}), 0, 'a refused declaration leaves nothing');

check_log($node);
done_testing();
