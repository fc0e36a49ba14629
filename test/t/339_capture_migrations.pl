# Captures through migrations of several steps, and through statements that reach a table without naming it.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Capture;
use Queen;
use Test::More;

my $node = capture_node();

# ---- columns and keys ----

sql(q{
	CREATE TABLE swapped (id int PRIMARY KEY, amount int, secret int); SELECT queen.declare_capture('swapped', 'swapped', '{"columns": ["amount"]}');
	ALTER TABLE swapped ADD amount_new bigint; ALTER TABLE swapped RENAME amount TO amount_old; ALTER TABLE swapped RENAME amount_new TO amount;
	ALTER TABLE swapped DROP amount_old; INSERT INTO swapped (id, amount) VALUES (1, 2)});
settle('swapped');
is(sql(q{SELECT DISTINCT event -> 'after' FROM seen}), '{"id": 1, "amount": 2}', 'a column that replaces a captured one is captured');

sql(q{CREATE TABLE narrowed (a int, b int, PRIMARY KEY (a, b)); SELECT queen.declare_capture('narrowed', 'narrowed')});
like(error_of('ALTER TABLE narrowed DROP CONSTRAINT narrowed_pkey, ADD PRIMARY KEY (a)'),
	qr/NOTICE: .*column "b" counts as a part of the key/, 'a column that leaves the primary key stays in the key of events');

sql(q{CREATE TYPE kind AS ENUM ('a'); CREATE TYPE state AS ENUM ('a'); CREATE TABLE labeled (kind kind PRIMARY KEY, state state);
	SELECT queen.declare_capture('labeled', 'labeled')});
fails(q{ALTER TYPE kind RENAME VALUE 'a' TO 'b'}, '0A000', 'table "labeled".*changes the values of its key');
is(error_of(q{ALTER TYPE kind ADD VALUE 'b'; ALTER TYPE state RENAME VALUE 'a' TO 'b'}), '', 'other changes of enums work');

sql('CREATE TYPE shape AS (a int, b int); CREATE TABLE typed OF shape (PRIMARY KEY (a))');
fails(q{SELECT queen.declare_capture('typed', 'typed')}, '0A000', 'typed table.*NOT OF');
fails('ALTER TABLE narrowed OF shape', '0A000', 'typed table');

# A change of spelling is a deletion and an insertion of what a copy takes for one key.
for (
	['citext', 'citext', q{SELECT count(*) FROM pg_available_extensions WHERE name = 'citext'}, 'CREATE EXTENSION citext'],
	[   'folded', 'text COLLATE folded', q{SELECT count(*) FROM pg_collation WHERE collname = 'und-x-icu' AND getdatabaseencoding() = 'UTF8'},
		q{CREATE COLLATION folded (provider = icu, locale = 'und@colStrength=secondary', deterministic = false)}])
{
	my ($name, $type, $is_available, $setup) = @$_;
	my $table = "by_$name";

  SKIP:
	{
		skip "not available: $type", 3 unless sql($is_available);
		sql("$setup; CREATE TABLE $table (id $type PRIMARY KEY)");
		fails("SELECT queen.declare_capture('$table', '$table')", '0A000', 'column "id" may be spelled differently.*"partitions" to 1');
		sql(qq{SELECT queen.declare_capture('$table', '$table', '{"partitions": 1}'); INSERT INTO $table VALUES ('Ann'); UPDATE $table SET id = 'ann'});
		is(events($table), 'c:Ann d:Ann c:ann', 'one partition keeps the spellings in order');
		fails("ALTER TABLE narrowed ALTER a TYPE $type", '0A000', 'may be spelled differently');
	}
}

for my $type ('interval', 'float8', 'jsonb', 'numeric[]', 'numrange', 'char(2)[]')
{
	fails("BEGIN; CREATE TABLE spelled (id $type PRIMARY KEY); SELECT queen.declare_capture('spelled', 'spelled')", '0A000', 'spelled differently', "a key of type $type");
}

# ---- a table becomes a partition ----

sql(q{CREATE TABLE old (id int PRIMARY KEY); CREATE TABLE p (LIKE old INCLUDING ALL) PARTITION BY LIST (id);
	SELECT queen.declare_capture('old', 'p', '{"partitions": 1}'); INSERT INTO old VALUES (1)});
my ($attach, $declare) = ('ALTER TABLE p ATTACH PARTITION old FOR VALUES IN (1)', q{SELECT queen.declare_capture('p', 'p', '{"partitions": 1}')});
fails("BEGIN; $_", '55000', 'partition "old" has a capture of its own') for "$attach; $declare", "$declare; $attach";
sql("BEGIN; SELECT queen.drop_capture('old', 'p'); $attach; $declare; COMMIT; DELETE FROM p");
is(events('p'), 'c:1 d:1', 'its capture moves to the parent in one transaction');

# ---- partitions of other roles ----

sql(q{
	CREATE ROLE keeper; CREATE SCHEMA kept AUTHORIZATION keeper; CREATE ROLE leaver;
	CREATE TABLE kept.p2 PARTITION OF p FOR VALUES IN (2); CREATE TABLE kept.p3 PARTITION OF p FOR VALUES IN (3);
	CREATE TABLE p4 PARTITION OF p FOR VALUES IN (4); ALTER TABLE p4 OWNER TO leaver; INSERT INTO p VALUES (2), (3), (4)});
events('p');
fails('SET ROLE keeper; DROP TABLE p4', '42501', 'must be owner');
sql('SET ROLE keeper; DROP TABLE kept.p2; DROP SCHEMA kept CASCADE');
is(events('p'), 'd:2 d:3', 'the owner of a schema drops the partitions in it');
sql('DROP OWNED BY leaver');
is(events('p'), 'd:4', 'DROP OWNED deletes the rows of a partition');

sql(q{SELECT queen.declare_capture('p', 'p', '{"truncate_event": true}'); CREATE TABLE rest PARTITION OF p DEFAULT;
	INSERT INTO p VALUES (1), (2); TRUNCATE rest; ALTER TABLE p DETACH PARTITION old; DROP TABLE rest});
is(events('p', q{concat(event ->> 'op', ':', event #>> '{source, table_partition}')}), 'c:old c:rest t:rest t:old t:rest', 'truncate_event names the partition');

# ---- problems ----

sql('ALTER TABLE narrowed ENABLE TRIGGER ALL');
like(error_of('SET session_replication_role = replica; INSERT INTO narrowed VALUES (1, 1)'), qr/are not sent/, 'ENABLE TRIGGER silences no warning');

sql(q{SELECT queen.drop_queue('labeled'); SELECT queen.create_queue('labeled', 'work')});
is(sql(q{SELECT problem FROM queen.list_captures() WHERE queue = 'labeled'}), 'its queue is a work queue', 'a queue of the wrong kind is a problem');

my ($migration, $monitor) = (background($node), background($node));
$migration->query_safe('BEGIN; DROP TABLE labeled');
$monitor->query_until(qr/sent/, "\\echo sent\nBEGIN; CREATE TEMP TABLE listed AS SELECT * FROM queen.list_captures();\n");
wait_for_sql($node, q{SELECT true FROM pg_locks WHERE relation = 'labeled'::regclass AND NOT granted}, 'the list to wait');
$migration->query_safe('COMMIT');
is($monitor->query_safe('SELECT count(*) > 0, count(*) FILTER (WHERE queue = $$labeled$$) FROM listed'), 't|0', 'the list leaves out a table that is dropped meanwhile');
is(sql(q{SELECT count(*) FROM pg_locks WHERE relation = 'p'::regclass}), 0, 'and keeps no lock');
$_->quit for $migration, $monitor;

check_log($node);
done_testing();
