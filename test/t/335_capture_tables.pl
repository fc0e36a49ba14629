# Captures through ALTER TABLE, and those of partitioned tables.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Capture;
use Queen;
use Test::More;

my $node = capture_node();
my $after = q{event -> 'after'};

# ---- columns ----

sql(q{CREATE TABLE t (gone int, id int PRIMARY KEY, a int, b int); ALTER TABLE t DROP gone;
	SELECT queen.declare_capture('t', 't'), queen.declare_capture('t', 'some', '{"columns": ["a", "b"]}')});
sql(q{ALTER TABLE t ADD c int DEFAULT 3, DROP b, ALTER a TYPE text; ALTER TABLE t RENAME a TO x; INSERT INTO t VALUES (1, 'one')});
settle($_) for 't', 'some';
is(sql("SELECT DISTINCT $after FROM seen WHERE queue = 't'"), '{"a": "one", "c": 3, "x": "one", "id": 1}', 'columns are added, dropped, retyped and renamed');
is(sql("SELECT DISTINCT $after FROM seen WHERE queue = 'some'"), '{"a": "one", "x": "one", "id": 1}', 'the option columns follows a rename');
is(sql(q{SELECT queen.declare_capture('t', 't')}), 'f', 'the same declaration again keeps the former name');
is(sql(q{BEGIN; SELECT queen.declare_capture('t', 't', '{"renamed": {}}'); ROLLBACK}), 't', 'an empty option ends it');
sql(q{BEGIN; CREATE SCHEMA s; ALTER TABLE t RENAME id TO key; ALTER TABLE t RENAME TO u; ALTER TABLE u SET SCHEMA s; DELETE FROM s.u; COMMIT});
is(events('t', q{concat(event -> 'before', event #>> '{source, schema}', event #>> '{source, table}')}), '{"id": 1, "key": 1}su', 'the key and the table are renamed');
is(sql(q{SELECT count(DISTINCT partition) FROM seen WHERE queue = 't'}), 1, 'the row keeps its partition');

# ---- the key ----

sql(q{CREATE TABLE k (id int PRIMARY KEY, v int, other int NOT NULL DEFAULT 0); SELECT queen.declare_capture('k', 'k'); INSERT INTO k SELECT generate_series(1, 50), 0});
sql("ALTER TABLE k ALTER id TYPE $_; UPDATE k SET v = v + 1") for 'bigint', 'numeric(10, 2)', 'int USING id::int', 'char(9)', 'text', 'varchar(9)', 'int USING id::int';
settle('k');
is(sql(q{SELECT count(*) FILTER (WHERE event ->> 'op' <> 'r'), count(DISTINCT ((event #>> '{after, id}')::numeric, partition)) FROM seen WHERE queue = 'k'}), '400|50', 'a new type moves no key to another partition');
fails("ALTER TABLE k $_->[0]", $_->[1], "cannot capture table \"k\" into queue \"k\": .*$_->[2].*drop_capture") for (
	['ALTER id TYPE bigint USING id + 1', '0A000', 'changes the values of its key'],
	['ALTER id TYPE uuid USING md5(id::text)::uuid', '0A000', 'changes the values of its key'],
	['ALTER id TYPE money', '0A000', 'changes the values of its key'],
	['DROP id', '55000', 'no suitable primary key'],
	['DROP CONSTRAINT k_pkey', '55000', 'in a single ALTER TABLE'],
	['DROP CONSTRAINT k_pkey, ADD PRIMARY KEY (id) DEFERRABLE', '55000', 'no suitable primary key'],
	['DROP id, ADD new_id serial PRIMARY KEY', '42703', 'column "id" does not exist'],
	['SET UNLOGGED', '0A000', 'unlogged']);
fails(q{BEGIN; ALTER TABLE k ALTER id TYPE text; INSERT INTO k VALUES ('0077'); ALTER TABLE k ALTER id TYPE int USING id::int}, '0A000', 'changes the values of its key');
fails('CREATE TABLE heir () INHERITS (k)', '0A000', 'other tables inherit');
fails('CREATE TABLE heir (LIKE k); ALTER TABLE heir INHERIT k', '0A000', 'other tables inherit');
sql('ALTER TABLE k DROP CONSTRAINT k_pkey, ADD PRIMARY KEY (other, id); DELETE FROM k WHERE id = 1');
is(events('k', q{event -> 'before'}), '{"id": 1, "other": 0}', 'the primary key can be replaced');
is(sql(q{SELECT count(DISTINCT partition), queen.declare_capture('k', 'k') FROM seen WHERE queue = 'k' AND key_of(event, '{id}') = '[1]'}), '1|f', 'which moves no row either');

sql(q{CREATE DOMAIN code AS int; CREATE TABLE lost (id code PRIMARY KEY, v int); SELECT queen.declare_capture('lost', 'lost')});
fails('DROP DOMAIN code CASCADE', '55000', 'no suitable primary key', 'a cascade cannot drop the key');
sql('DROP TABLE lost');
is(sql(q{SELECT count(*) FROM queen.list_captures() WHERE queue = 'lost'}), 0, 'DROP TABLE ends its capture');

# ---- partitions ----

sql(q{
	CREATE TABLE p (id int PRIMARY KEY, v int) PARTITION BY RANGE (id);
	CREATE TABLE p0 PARTITION OF p FOR VALUES FROM (0) TO (10);
	CREATE TABLE p1 (gone int, v int, id int NOT NULL) PARTITION BY RANGE (id);
	ALTER TABLE p1 DROP gone;
	CREATE TABLE p1a PARTITION OF p1 FOR VALUES FROM (10) TO (15);
	ALTER TABLE p ATTACH PARTITION p1 FOR VALUES FROM (10) TO (20);
	SELECT queen.declare_capture('p', 'p', '{"partitions": 1}')});
for (
	['INSERT INTO p VALUES (1, 1), (11, 1); INSERT INTO p0 VALUES (2, 1); UPDATE p1a SET v = 2', 'c:1 c:11 c:2 u:11', 'writes that name a partition'],
	['UPDATE p SET id = 12 WHERE id = 1', 'd:1 c:12', 'a row that moves'],
	['TRUNCATE p1', 'd:11 d:12', 'TRUNCATE of one partition'],
	['CREATE TABLE p1b PARTITION OF p1 FOR VALUES FROM (15) TO (20); INSERT INTO p VALUES (15); TRUNCATE p1b', 'c:15 d:15', 'a partition that is created later'],
	[   'CREATE TABLE p2 (v int, id int NOT NULL); INSERT INTO p2 VALUES (1, 21); ALTER TABLE p ATTACH PARTITION p2 FOR VALUES FROM (20) TO (30)',
		'c:21', 'an attached partition sends its rows'],
	['TRUNCATE p2; INSERT INTO p VALUES (22), (11), (16)', 'd:21 c:22 c:11 c:16', 'and its TRUNCATE'],
	['ALTER TABLE p DETACH PARTITION p1; INSERT INTO p1 (id) VALUES (12)', 'd:11 d:16', 'a detached partition deletes its rows'],
	['ALTER TABLE p DETACH PARTITION p2 CONCURRENTLY', 'd:22', 'also concurrently'],
	['ALTER TABLE p ATTACH PARTITION p1 FOR VALUES FROM (10) TO (20)', 'c:11 c:12 c:16', 'a partitioned one is attached'],
	['DROP TABLE p1a, p1', 'd:11 d:12 d:16', 'a dropped partition deletes its rows'],
	['BEGIN; ALTER TABLE p RENAME id TO key; ALTER TABLE p RENAME key TO id; ALTER TABLE p ALTER v TYPE bigint; TRUNCATE p; COMMIT', 'd:2', 'TRUNCATE of the whole'])
{
	my ($script, $expected, $name) = @$_;

	sql($script);
	is(events('p'), $expected, $name);
	sql(q{SELECT queen.declare_capture('p', 'p')});
	settle('p');
	is_complete('p', 'and the events add up to the table');
}
is(sql(q{SELECT DISTINCT event #>> '{source, table}' FROM seen WHERE queue = 'p'}), 'p', 'the source is the partitioned table');
is(sql(q{SELECT count(*) FROM pg_trigger WHERE tgrelid = 'p2'::regclass}), 0, 'a detached partition keeps no trigger');
fails('CREATE UNLOGGED TABLE p3 PARTITION OF p DEFAULT', '0A000', '"p3" is temporary or unlogged');
fails('ALTER TABLE p0 SET UNLOGGED', '0A000', '"p0" is temporary or unlogged');
fails("SELECT queen.${_}_capture('p0', 'p')", '42809', 'captured as a partition of "p"') for qw(declare drop);

# an interrupted DETACH ... CONCURRENTLY
sql('CREATE TABLE p3 PARTITION OF p FOR VALUES FROM (30) TO (40); INSERT INTO p VALUES (31)');
my ($reader, $detacher) = (background($node), background($node));
$reader->query_safe('BEGIN; SELECT FROM p');
$detacher->query_until(qr/sent/, "\\echo sent\nALTER TABLE p DETACH PARTITION p3 CONCURRENTLY;\n");
wait_for_sql($node, q{SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'virtualxid' AND query ~ 'DETACH'}, 'the detach to wait');
$detacher->quit;
$reader->quit;
like(problem('p'), qr/half detached/, 'an interrupted DETACH is a problem');
sql('ALTER TABLE p DETACH PARTITION p3 FINALIZE');
is(events('p'), 'c:31 d:31', 'DETACH ... FINALIZE');

sql(q{SELECT queen.declare_capture('p0', 'part', '{"operations": "insert"}'); ALTER TABLE p RENAME id TO key; INSERT INTO p VALUES (1); ALTER TABLE p RENAME key TO id});
is(events('part', q{event #> '{after, key}'}), 1, 'a capture of one partition follows a rename in its parent');
settle('p');
sql(q{CREATE SCHEMA archive; CREATE TABLE archive.p4 PARTITION OF p FOR VALUES FROM (40) TO (50); INSERT INTO p VALUES (41)});
events('p');
sql('DROP SCHEMA archive CASCADE');
is(events('p'), 'd:41', 'a partition that goes with its schema');

# ---- triggers that do not fire ----

sql('ALTER TABLE p0 DISABLE TRIGGER zz_queen_capture');
like(problem('p'), qr/disabled/, 'a disabled trigger is a problem');
fails(q{CALL queen.backfill('p', 'p')}, '55000', 'disabled', 'and a backfill would be out of date');
is(sql(q{SELECT queen.declare_capture('p', 'p')}) . problems('p'), 'tcapture_gap:critical:test', 'a declaration repairs it, but not the copy');
like(error_of('SET session_replication_role = replica; INSERT INTO p VALUES (3)'), qr/WARNING: .*changes of table "p" are not sent/, 'session_replication_role warns');
is(events('p'), '', 'and sends nothing');
sql('DROP TABLE p0, p');
is(events('p'), '', 'nor does dropping the captured table');

# ---- the extension ----

fails('DROP EXTENSION queen_test, queen', '2BP01', 'trigger 0_queen_capture_k_\w+ on table k depends', 'DROP EXTENSION names the captures');
is(sql(q{BEGIN; DELETE FROM k; DROP EXTENSION queen CASCADE; INSERT INTO k VALUES (1); ALTER TABLE k DROP id; COMMIT; SELECT count(*) FROM k}), 1, 'with CASCADE, the tables go on');

check_log($node);
done_testing();
