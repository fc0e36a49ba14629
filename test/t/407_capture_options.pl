# Captures with a condition, an actor or a unique index, and rows that are hard to send.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Capture;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = capture_node();

sub declare { return sql("SELECT queen.declare_capture('$_[0]', '$_[0]', \$\${$_[1]}\$\$)"); }
sub option { return sql("SELECT options ->> '$_[1]' FROM queen.list_captures() WHERE queue = '$_[0]'"); }

# ---- where ----

sql(q{CREATE TYPE state AS ENUM ('draft', 'live'); CREATE TABLE t (id int PRIMARY KEY, state state, n int); INSERT INTO t VALUES (8, 'live', 1), (9, 'draft', 1)});
declare('t', q{"partitions": 1, "where": "state = 'live' AND n > 0"});
for (
	[q{CALL queen.backfill('t', 't')}, 'r:8'],
	[q{INSERT INTO t VALUES (1, 'live', 1), (2, 'draft', 1), (3, NULL, 1)}, 'c:1'],
	['UPDATE t SET n = 2 WHERE id < 8', 'u:1'],
	[q{UPDATE t SET state = CASE id WHEN 1 THEN state 'draft' ELSE 'live' END WHERE id < 3}, 'd:1 c:2'],
	['DELETE FROM t WHERE id < 8', 'd:2'],
	[q{SET search_path = ''; SET DateStyle = German; TRUNCATE public.t}, 'd:8'])
{
	sql($_->[0]);
	is(events('t'), $_->[1], $_->[0]);
}
is(declare('t', q{"where": "STATE='live' and n>0"}), 'f', 'the same condition changes nothing');

sql(q{INSERT INTO t VALUES (1, 'live', 1), (2, 'live', 5), (3, 'draft', 5)});
events('t');
declare('t', q{"where": "n > 2"});
is(settle('t'), 'd:1 r:2', 'another condition deletes and adds rows');
fails('ALTER TABLE t ALTER n TYPE int USING n * 10', '0A000', 'which rows meet its condition');
fails('ALTER TABLE t DROP n', '55000', 'column "n" does not exist.*another option "where"');
fails('ALTER TABLE t DROP n, ADD n int DEFAULT 0', '0A000', 'which rows meet its condition');
is(error_of('ALTER TABLE t ALTER n TYPE bigint'), '', 'a new type may keep the rows');

declare('t', q{"where": "state = 'live' AND n > 0"});
sql(q{ALTER TABLE t RENAME n TO m; ALTER TYPE state RENAME VALUE 'live' TO 'open'; ALTER TYPE state RENAME TO phase; CREATE SCHEMA s; ALTER TYPE phase SET SCHEMA s;
	ALTER SCHEMA s RENAME TO types});
is(option('t', 'where'), q{((state = 'open'::types.phase) AND (m > 0))}, 'a condition follows renames');
is(sql(q{SELECT queen.declare_capture(source, queue, options) FROM queen.list_captures()}), 'f', 'and can be declared as it is listed');

sql(q{CREATE FUNCTION own(int) RETURNS bool IMMUTABLE RETURN true; CREATE DOMAIN positive AS int CHECK (own(VALUE))});
fails(qq{SELECT queen.declare_capture('t', 'q', jsonb_build_object('where', \$\$$_->[0]\$\$))}, $_->[1], $_->[2]) for (
	['m >', '42601', 'condition "m >" is not valid: syntax error'],
	['true FROM t', '42601', 'not a single expression'],
	['true; DROP TABLE t', '42601', 'syntax error'],
	['m', '42804', 'must be type boolean'],
	['typo = 1', '42703', 'typo'],
	['m IN (SELECT 1)', '0A000', 'subquery'],
	['random() < 0.5', '0A000', 'calls random'],
	['current_user = current_user', '0A000', 'more than the row'],
	['own(1)', '0A000', 'calls own'],
	['m::positive > 0', '0A000', 'domain'],
	['xmin = xmin', '0A000', 'only stored columns'],
	['10 / (m - 1) > 0', '22012', 'while capturing row \(id\)=\(1\)']);

sql(q{CREATE COLLATION plain FROM "C"; CREATE TABLE listed (id int PRIMARY KEY, s varchar(9), x text); CREATE ROLE guest LOGIN; GRANT INSERT ON listed TO guest});
my $condition = q{"where": "s IN ('a', 'b') AND x = ANY ('{a}') AND x < 'b' COLLATE plain"};
declare('listed', $condition);
is(error_of(q{\connect - guest
	CREATE FUNCTION pg_temp.tell() RETURNS bool LANGUAGE plpgsql AS $$BEGIN RAISE 'runs as %', current_user; END$$; CREATE DOMAIN pg_temp.text AS varchar CHECK (pg_temp.tell());
	ALTER FUNCTION pg_temp.tell RENAME TO told; INSERT INTO listed VALUES (1, 'a', 'a')}), '', "a writer's temporary types do not count");
is(declare('listed', $condition), 'f', 'nor do its renames change the condition');
fails('DROP COLLATION plain', '55000', 'condition .* is not valid');

# ---- actor ----

sql('CREATE TABLE audited (id int PRIMARY KEY)');
declare('audited', '"partitions": 1, "actor": "app.user_id"');
sql(q{INSERT INTO audited VALUES (1); BEGIN; SET LOCAL app.user_id = 'an"n'; UPDATE audited SET id = 2; COMMIT; DELETE FROM audited;
	SET app.user_id = 7; INSERT INTO audited VALUES (3); CALL queen.backfill('audited', 'audited'); TRUNCATE audited});
is(events('audited', q{event #> '{source, actor}'}), 'null "an\"n" "an\"n" null "7" null "7"', 'the actor of each change');
fails(qq{SELECT queen.declare_capture('audited', 'q', '{"actor": "$_"}')}, '22023', 'option "actor"') for qw(user_id data_directory);

# ---- key ----

sql(q{CREATE TABLE u (sku text NOT NULL, v int NOT NULL); CREATE UNIQUE INDEX sku ON u (sku); INSERT INTO u VALUES ('a', 1)});
declare('u', '');
sql(q{CALL queen.backfill('u', 'u'); INSERT INTO u VALUES ('b', 2), ('c', 3); UPDATE u SET sku = 'd' WHERE v = 2; DELETE FROM u WHERE v = 3});
is_complete('u', 'the only unique index serves as the key', 'sku');
fails($_, '55000', 'no suitable unique index') for 'DROP INDEX sku', 'DROP INDEX CONCURRENTLY sku', 'ALTER TABLE u ALTER sku DROP NOT NULL';
is(error_of('CREATE UNIQUE INDEX ON u (sku); DROP INDEX CONCURRENTLY sku; REINDEX TABLE CONCURRENTLY u; ALTER TABLE u RENAME sku TO code') . option('u', 'key'),
	'["code"]', 'it can be replaced, and renamed');
sql('CREATE UNIQUE INDEX ON u (v DESC); CREATE UNIQUE INDEX ON u (v) WHERE v > 0');
fails(q{SELECT queen.declare_capture('u', 'q', '{"key": "v"}')}, '55000', 'neither partial, descending');
sql('CREATE UNIQUE INDEX v ON u (v)');
fails(q{SELECT queen.declare_capture('u', 'q')}, '55000', 'option "key"', 'of two indexes, none is guessed');
is(sql(q{ALTER TABLE u REPLICA IDENTITY USING INDEX v; SELECT queen.declare_capture('u', 'q')}) . option('q', 'key'), 't["v"]', 'unless it is the replica identity');

# ---- a row moves to another partition ----

sql(q{CREATE TABLE p (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE low PARTITION OF p FOR VALUES FROM (0) TO (10); CREATE TABLE high PARTITION OF p DEFAULT;
	INSERT INTO p VALUES (1), (2), (9);
	SELECT queen.declare_capture('p', o, jsonb_build_object('partitions', 1, 'operations', o)) FROM unnest('{insert, update, delete}'::text[]) o;
	WITH moved AS (UPDATE p SET id = id + 1 WHERE id > 1 RETURNING id) INSERT INTO p SELECT max(id) + 1 FROM moved; DELETE FROM p WHERE id = 1});
is(join('/', map { events($_) } qw(insert update delete)), 'c:11/d:2 c:3 d:9 c:10/d:1', 'an update is one, whichever partition it ends in');

sql(q{CREATE TABLE later (); CREATE FUNCTION add() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO audited VALUES (5); RETURN NULL; END';
	CREATE TRIGGER add BEFORE TRUNCATE ON later EXECUTE FUNCTION add()});
fails('TRUNCATE audited, later', '55000', 'while it is being truncated');
sql('CREATE OR REPLACE TRIGGER add AFTER TRUNCATE ON later EXECUTE FUNCTION add(); BEGIN; TRUNCATE audited, later; TRUNCATE audited, later; COMMIT');
is(events('audited'), 'c:5 d:5 c:5', 'a trigger may write a table after its TRUNCATE');

# ---- writers are never stopped ----

sql(q{CREATE TABLE quiet (id int PRIMARY KEY); SELECT queen.declare_capture('quiet', 'quiet', '{"partitions": 2}'), queen.push('quiet', '1', '7');
	SELECT queen.configure('quiet', '{"retention": "1 second"}'); ALTER SYSTEM SET queen.partition_expiry = '1s'; SELECT pg_reload_conf()});
my $partitions = q{SELECT string_agg(partition, ' ') FROM queen.list_partitions('quiet')};
wait_until(sub { sql("CALL queen.maintain(); $partitions") !~ /7/ }, 'a partition to expire');
is(sql("ALTER SYSTEM RESET queen.partition_expiry; SELECT FROM pg_reload_conf(); $partitions") =~ s/\n//r, '0 1', "a capture's partitions do not expire");
sql(q{SELECT queen.purge_queue('quiet')});
my $migration = background($node);
is($migration->query_safe(q{BEGIN; SELECT queen.declare_capture('quiet', 'quiet')}), 'f', 'a declaration that changes nothing');
is(error_of(q{SET queen.flush_timeout = '1s'; INSERT INTO quiet SELECT generate_series(1, 9)}), '', 'holds no partition that writers need');
$migration->quit;

sql(q{CREATE TABLE odd (id int PRIMARY KEY, v int, doc jsonb, raw json, big text); CREATE TABLE odd_copy (LIKE odd);
	INSERT INTO odd (id, doc, raw) SELECT 1, deep::jsonb, deep::json FROM concat(repeat('[', 10000), repeat(']', 10000)) deep;
	INSERT INTO odd (id, doc, raw, big) SELECT 2, jsonb_object_agg(n, n / 8.0), json_agg(n), string_agg(md5(n::text), E'\n') FROM generate_series(1, 99999) n;
	INSERT INTO odd (id, doc, big) VALUES (3, to_jsonb(repeat('é', 999999)), 'a')});
declare('odd', '"partitions": 1, "old": true');
sql(q{CALL queen.backfill('odd', 'odd'); UPDATE odd SET v = 1; INSERT INTO odd_copy SELECT (queen.event_row(NULL::odd_copy, event)).* FROM fetch_events('odd') WHERE event ->> 'op' = 'u'});
is(sql('SELECT count(*) FROM odd o JOIN odd_copy c ON o::text = c::text'), 3, 'deep and large values survive');
is(sql(q{SELECT event -> 'before' = to_jsonb(o) || '{"v": null}' FROM seen, odd o WHERE queue = 'odd' AND event ->> 'op' = 'u' AND id = 2 AND event #> '{after, id}' = '2'}),
	't', 'a large event is the jsonb that the server would make');

sql(q{TRUNCATE odd; SELECT FROM fetch_events('odd'); SET session_replication_role = replica; INSERT INTO odd (id, big) VALUES (4711, repeat('x', 270000000))});
fails($_, '54000', 'cannot capture row \(id\)=\(4711\) of table "odd"') for 'UPDATE odd SET v = 2', q{CALL queen.backfill('odd', 'odd')};
fails('CREATE ROLE blind; GRANT UPDATE ON odd TO blind; SET ROLE blind; UPDATE odd SET v = 2', '54000', 'cannot capture a row of', 'only a reader learns the key');
sql('DELETE FROM odd');
is(events('odd', q{event -> 'before'}), '{"id": 4711}', 'a row that is too large can be deleted');

for (['big', q{string_agg(md5(n::text), '')}], ['doc', 'jsonb_agg(md5(n::text))'])
{
	my ($column, $value) = @$_;
	my $peak = q{SELECT substring(pg_read_file('/proc/self/status') FROM 'VmHWM:\s*(\d+)')::int};

	sql("TRUNCATE odd; SELECT queen.drop_capture('odd', 'odd'); INSERT INTO odd (id, $column) SELECT 1, $value FROM generate_series(1, 1000000) n");
	declare('odd', '');

	my $session = background($node);
	my $size = sql("SELECT octet_length(${column}::text) / 1024 FROM odd");

	# pages of shared buffers count as well
	$session->query_safe('SELECT count(*) FROM queen.list_captures()');
	my ($before, $shared) = map { $session->query_safe($peak =~ s/VmHWM/$_/r) } qw(VmHWM RssShmem);
	$session->query_safe('UPDATE odd SET v = 1');
	my $used = $session->query_safe($peak) - $before - ($session->query_safe($peak =~ s/VmHWM/RssShmem/r) - $shared);
	cmp_ok($used, '<=', 3 * $size, "a row of $size kB in $column takes $used kB");
	$session->quit;
}

# ---- event_row ----

is(sql(q{SELECT queen.event_row((1, 2, NULL, NULL, 'kept')::odd_copy, '{"op": "d", "after": null, "before": {"id": 3, "doc": null},
	"exact": {"before": {"doc": {"type": "pg_catalog.jsonb", "text": "null"}, "id": {"type": "text", "text": "x"}}}}')}),
	'(3,2,null,,kept)', 'event_row keeps the base, and takes exact values of the same type');
is(sql(q{SELECT queen.event_row(NULL::odd, NULL) IS NULL, queen.event_row(NULL::odd, '{"op": "e", "after": null, "before": null}') IS NULL}), 't|t', 'no row');
fails(q{SELECT queen.event_row(NULL::odd, '{"id": 1}')}, '22023', 'not a captured event');
fails(q{SELECT queen.event_row(1, '{}')}, '42804', 'not a row type');

check_log($node);
done_testing();
