# What follows a migration of a captured table: rows that are sent again, problems, and rebuilds.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Capture;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = capture_node(settings => 'restart_after_crash = on');

sub captured
{
	my ($table, $columns, $rows, $options) = @_;

	$options //= '';
	return sql("CREATE TABLE $table (id int PRIMARY KEY, $columns); SELECT queen.declare_capture('$table', '$table', '{$options}');
		INSERT INTO $table $rows; SELECT FROM fetch_events('$table')");
}

sub stored { return sql("SELECT lag FROM queen.list_groups('$_[0]') WHERE consumer_group = '$_[1]'"); }

sub await_detail
{
	my ($queue, $pattern) = @_;

	return wait_until(sub { problems($queue, 'detail') =~ $pattern }, "$queue: $pattern");
}

# ---- which statements send the rows again ----

sql(q{CREATE TYPE mood AS ENUM ('glad'); CREATE TYPE pair AS (m mood, n int); CREATE DOMAIN three AS int DEFAULT 3; CREATE DOMAIN code AS int});
captured('t', 'n int, s varchar(5), d numeric(6, 2), moods mood[], p pair, c code', q{VALUES (1, 1, 'abcd', 1.25, '{glad}', '(glad,1)', 1), (2, 2, 'e', 2, NULL, NULL, 2)});
for (
	['ALTER TABLE t ADD nothing int, ALTER n SET DEFAULT 1, ADD CHECK (n > 0)', 0],
	['ALTER TABLE t ALTER n TYPE bigint USING n::bigint, ALTER s TYPE varchar(9), ALTER d TYPE numeric(9, 2)', 0],
	[q{ALTER TYPE mood ADD VALUE 'sad'; ALTER TYPE mood RENAME TO temper; ALTER TYPE temper RENAME TO mood}, 0],
	['BEGIN; ALTER TABLE t ADD undone int DEFAULT 1; ROLLBACK', 0],
	['ALTER TABLE t ADD fee int NOT NULL DEFAULT 3', 1],
	['ALTER TABLE t ADD once int DEFAULT 5, ALTER once SET DEFAULT NULL', 1],
	['ALTER TABLE t ADD own three', 1],
	['ALTER TABLE t ADD serial int GENERATED ALWAYS AS IDENTITY', 1],
	['ALTER TABLE t ALTER n TYPE bigint USING n * 100', 1],
	['ALTER TABLE t ALTER s TYPE varchar(2) USING s::varchar(2)', 1],
	['ALTER TABLE t ALTER d TYPE numeric(9, 1)', 1],
	['ALTER TABLE t DROP fee', 1],
	['DROP DOMAIN code CASCADE', 1],
	[q{ALTER TYPE mood RENAME VALUE 'glad' TO 'happy'}, 1],
	['ALTER TYPE pair RENAME ATTRIBUTE n TO number', 1],
	['ALTER TYPE pair DROP ATTRIBUTE number', 1])
{
	my ($statement, $resends) = @$_;

	sql($statement);
	is(settle('t'), $resends ? 'r:2' : '', $statement);
	is_complete('t', 'and the last event of each key is its row') if $resends;
}

captured('outbox', 'v int', 'VALUES (1)', '"operations": "insert"');
captured('narrow', 'a int, b int', 'VALUES (1, 1, 1)', '"columns": "a"');
sql('ALTER TABLE outbox ADD w int DEFAULT 1; ALTER TABLE narrow ALTER b TYPE text, ADD c int DEFAULT 1');
is(settle('outbox') . settle('narrow'), '', 'a capture without updates, or without these columns, sends nothing');
sql(q{SELECT queen.declare_capture('narrow', 'narrow')});
is(settle('narrow'), 'r:1', 'a declaration that adds columns does');

my ($writer, $migration) = (background($node), background($node));
$writer->query_safe(q{BEGIN; INSERT INTO t (id, moods) VALUES (3, '{sad}')});
$migration->query_until(qr/sent/, "\\echo sent\nALTER TYPE mood RENAME VALUE 'sad' TO 'blue';\n");
wait_for_sql($node, q{SELECT true FROM pg_locks WHERE relation = 't'::regclass AND NOT granted}, 'the type to wait for the writer');
$writer->query_safe('COMMIT');
events('t');
$migration->query_safe('SELECT 1');
settle('t');
is_complete('t', 'a row that is inserted while its label is renamed is sent again too');

sql('CREATE TABLE shape (m mood); ALTER TABLE t ADD r shape');
for ('TYPE pair ADD ATTRIBUTE more int', 'TYPE pair RENAME ATTRIBUTE more TO most', 'TABLE shape ADD more int', 'TABLE shape RENAME more TO most')
{
	# a new session must lock the type to read it
	my $newcomer = background($node);

	$newcomer->query_safe('BEGIN; LOCK t IN ROW EXCLUSIVE MODE');
	$migration->query_until(qr/sent/, "\\echo sent\nALTER $_;\n");
	wait_for_sql($node, q{SELECT true FROM pg_locks WHERE relation = 't'::regclass AND NOT granted}, 'the type to wait for the writer');
	is(sql(q{SELECT count(*) FROM pg_locks WHERE relation IN ('pair'::regclass, 'shape'::regclass)}), 0, "$_ waits without a lock that the writer needs");
	$newcomer->query_safe('UPDATE t SET p.m = NULL, r.m = NULL WHERE id = 1; COMMIT');
	$newcomer->quit;
	events('t');
	$migration->query_safe('SELECT 1');
	settle('t');
}

# ---- names ----

captured('named', 'a int, b int', 'VALUES (1, 2, 3)', '"columns": ["a", "b"]');
my $last = q{SELECT event -> 'after' FROM seen WHERE queue = 'named' ORDER BY n DESC LIMIT 1};
my $listed = q{SELECT queen.declare_capture(source, queue, options) FROM queen.list_captures() WHERE queue = 'named'};
for (
	['ALTER TABLE named RENAME a TO x; ALTER TABLE named RENAME x TO y', '{"a": 2, "b": 3, "x": 2, "y": 2, "id": 1}', 'a column is sent under all its names'],
	["$listed; UPDATE named SET y = 4", '{"a": 4, "b": 3, "x": 4, "y": 4, "id": 1}', 'what is listed can be declared, and keeps them'],
	['ALTER TABLE named RENAME b TO a', '{"a": 3, "b": 3, "x": 4, "y": 4, "id": 1}', 'another column takes a name'],
	[q{SELECT queen.declare_capture('named', 'named', '{"columns": "y"}')}, '{"x": 4, "y": 4, "id": 1}', 'a declaration that does not name them keeps them'],
	[q{SELECT queen.declare_capture('named', 'named', '{"columns": "y", "renamed": {}}'); UPDATE named SET y = 5}, '{"y": 5, "id": 1}', 'an empty option ends them'],
	["ALTER TABLE named DROP y; $listed; INSERT INTO named VALUES (2, 2)", '{"id": 2}', 'a list whose columns are gone does not come to mean all'])
{
	sql($_->[0]);
	settle('named');
	is(sql($last =~ s/ORDER BY/AND (event ->> 'op' = 'c' OR '$_->[1]' <> '{"id": 2}') ORDER BY/r), $_->[1], $_->[2]);
}

# ---- the pace ----

sql(q{CREATE TABLE big (id int PRIMARY KEY, v int); INSERT INTO big SELECT generate_series(1, 70000), 0; SELECT queen.declare_capture('big', 'big'), queen.subscribe('big', 'test');
	SELECT queen.subscribe('big', 'slow', 'latest'); ALTER TABLE big ALTER v TYPE int USING v + 1});
my $drain = q{SELECT count(*) FROM queen.pop('big', 'GROUP', 10000, max_partitions => 64, auto_ack => true)};
wait_until(sub { sql($drain =~ s/GROUP/test/r); stored('big', 'test') == 0 && problems('big', 'detail') =~ /waits for group "slow"/ }, 'the slow group to be named');
my $unread = stored('big', 'slow');
ok($unread > 0 && $unread <= 32000, "the slowest group sets the pace: $unread events");
is(problems('big'), 'capture_resend:notice', 'which is a notice');
kill_and_revive($node, 0);
$_->{run}->kill_kill for $writer, $migration;
sql(q{UPDATE queen.dismissals SET seen_at = seen_at - interval '1 hour'});
is(problems('big'), 'capture_resend:critical', 'and critical once it stands');

my $dump = PostgreSQL::Test::Utils::tempdir() . '/dump';
$node->command_ok(['pg_dump', '-Fc', '-f', $dump, 'postgres'], 'pg_dump');
sql('CREATE TABLE got (id int)');
my $copy = q{INSERT INTO got SELECT (message #>> '{after, id}')::int FROM queen.pop('big', 'slow', 10000, max_partitions => 64, auto_ack => true)};
my $pending = q{SELECT count(problem) FROM queen.list_captures() WHERE queue = 'big'};
sql(q{SELECT queen.unsubscribe('big', 'test')});
wait_until(sub { sql("$copy; $pending") == 0 }, 'the rest');
is(sql('SELECT count(*), count(DISTINCT id) FROM got'), '70000|70000', 'after a crash, it goes on where it was');

sql('CREATE DATABASE restored');
$node->command_ok(['pg_restore', '-d', $node->connstr('restored'), '--section=pre-data', '--section=data', $dump], 'pg_restore');
$node->poll_query_until('restored', q{SELECT true FROM queen.list_problems('big') WHERE detail ~ 'has not been restored'}) or die 'timed out: the keeper';
$node->command_ok(['pg_restore', '-d', $node->connstr('restored'), '--section=post-data', $dump], 'and the triggers later');
$node->safe_psql('restored', q{CREATE TABLE got (id int); SELECT queen.unsubscribe('big', 'test')});
wait_until(sub { $node->safe_psql('restored', "$copy; $pending") == 0 }, 'the rest');
is($node->safe_psql('restored', 'SELECT count(DISTINCT id) FROM got'), 70000, 'and after a restore');

# The notes of one transaction are merged in any order, so several queues try it.
sql(q{CREATE TABLE a (id int PRIMARY KEY, v int); CREATE TABLE b (LIKE a INCLUDING ALL); INSERT INTO a VALUES (1, 1), (2, 1); INSERT INTO b VALUES (3, 1);
	SELECT queen.declare_capture(t, 'm' || n, '{"partitions": 1}'), queen.subscribe('m' || n, 'test') FROM unnest('{a, b}'::regclass[]) t, generate_series(1, 6) n;
	SELECT queen.declare_capture('a', 'm1'); ALTER TABLE a ADD w int DEFAULT 1});
sql(q{BEGIN; ALTER TABLE b ALTER v TYPE int USING 2; ALTER TABLE a ALTER v TYPE int USING 2; COMMIT});
settle("m$_") for 1 .. 6;
is(sql(q{SELECT count(DISTINCT (queue, event #> '{after, id}')) FROM seen WHERE queue ~ '^m\d' AND event #> '{after, v}' = '2'}), 18, 'migrations of several tables add up');

# ---- trouble ----

sql('CREATE ROLE app LOGIN; GRANT CREATE ON SCHEMA public TO app');
sql(q{SELECT queen.grant_producer('app', 'own'), queen.grant_consumer('app', 'own', 'test'); SET ROLE app;
	CREATE TABLE own (id int PRIMARY KEY); INSERT INTO own VALUES (1), (2); SELECT queen.declare_capture('own', 'own'); RESET ROLE;
	SELECT queen.subscribe('own', 'test'), queen.subscribe('own', 'other');
	BEGIN; ALTER TABLE own ADD v int DEFAULT 1; SELECT queen.revoke_producer('app', 'own'); COMMIT});
await_detail('own', qr/last error is: .*not a producer/);
is(problems('own'), 'capture_broken:critical capture_resend:critical', 'rows that cannot be sent are a problem');
sql('ALTER TABLE t ADD another int DEFAULT 1');
is(settle('t'), 'r:3', 'which holds up no other table');
sql(q{SELECT queen.grant_producer('app', 'own')});
fails(q{SET ROLE app; SELECT queen.rebuild('own', 'other')}, '42501', 'consumer group "other"', "a rebuild skips no other role's group");
fails(q{SELECT queen.grant_admin('app', 't'); SET ROLE app; SELECT queen.rebuild('t', 'test')}, '42501', 'must be owner', 'and is for the owner');
is(error_of(q{SET ROLE app; SELECT queen.rebuild('own', 'test')}), '', 'who needs no admin');
fails(q{SELECT queen.rebuild('own', 'typo')}, '42704', 'typo');
fails(q{SELECT queen.subscribe('plain', 'g'); SELECT queen.rebuild('plain', 'g')}, '42704', 'no table is captured');

# ---- changes that cannot be sent ----

my $number = 0;
my $trigger = q{(SELECT tgname FROM pg_trigger WHERE tgrelid = '@'::regclass AND tgnargs > 0)};
my $swap = 'CREATE TABLE @_new (LIKE @ INCLUDING ALL); INSERT INTO @_new VALUES (2); ALTER TABLE @ RENAME TO @_old; ALTER TABLE @_new RENAME TO @';
for (
	['SET session_replication_role = replica; DELETE FROM @ WHERE id = 1', 'gap', ''],
	['SET session_replication_role = replica; BEGIN; SAVEPOINT s; TRUNCATE @; ROLLBACK TO s; DELETE FROM @ WHERE id = 1; COMMIT', 'gap', ''],
	["SELECT format('ALTER TABLE @ DISABLE TRIGGER %I', $trigger) \\gexec\nDELETE FROM @ WHERE id = 1; ALTER TABLE @ ENABLE TRIGGER ALL", 'gap', ''],
	["SELECT format('DROP TRIGGER %I ON \@', $trigger) \\gexec\nDELETE FROM @ WHERE id = 1", 'gap', ''],
	[q{DROP TRIGGER zz_queen_capture ON @; TRUNCATE @; INSERT INTO @ VALUES (2); SELECT queen.declare_capture('@', 'another')}, 'gap', ''],
	['CREATE OR REPLACE TRIGGER zz_queen_capture BEFORE UPDATE ON @ FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger(); TRUNCATE @; INSERT INTO @ VALUES (2)', 'broken', ''],
	['DROP TABLE @; CREATE TABLE @ (id int PRIMARY KEY, v int); INSERT INTO @ VALUES (2)', 'gap', ''],
	[$swap, 'broken', q{SELECT queen.drop_capture('@_old', '@')}],
	["$swap; SELECT queen.declare_capture('\@', '\@')", 'broken', 'DROP TABLE @_old'],
	["SELECT queen.drop_capture('\@', '\@'); $swap; SELECT queen.declare_capture('\@', '\@')", 'gap', ''],
	[q{DELETE FROM @ WHERE id = 1; SELECT queen.purge_queue('@')}, 'gap', ''],
	[q{SELECT queen.declare_capture('@', '@', '{"operations": "insert"}'); DELETE FROM @ WHERE id = 1; SELECT queen.declare_capture('@', '@')}, 'gap', ''],
	['CREATE SCHEMA @_s; ALTER TABLE @ SET SCHEMA @_s; CREATE TABLE @ (id int PRIMARY KEY, v int); INSERT INTO @ VALUES (2)', 'broken', q{SELECT queen.drop_capture('@_s.@', '@')}])
{
	my $table = 'g' . ++$number;
	my ($script, $problem, $repair) = map { s/@/$table/gr } @$_;

	captured($table, 'v int', 'VALUES (1), (2)');
	sql($script);
	like(problems($table), qr/^capture_$problem:critical/, $_->[0] =~ s/\n/ /r);
	sql("$repair; SELECT queen.declare_capture('$table', '$table')");
	is(problems($table), 'capture_gap:critical:test', 'it outlasts a declaration');
	sql("SELECT queen.rebuild('$table', 'test')");
	settle($table);
	is(problems($table), '', 'and ends with a rebuild');
	is_complete($table, 'which removes the deleted row');
}

captured('on_', 'v int', 'VALUES (1), (2)');
sql('ALTER TABLE on_ DISABLE TRIGGER ALL; DELETE FROM on_ WHERE id = 1; ALTER TABLE on_ DISABLE TRIGGER USER; TRUNCATE on_; ALTER TABLE on_ ENABLE TRIGGER ALL');
is(events('on_') . problems('on_'), 'd:1 d:2', 'DISABLE TRIGGER ALL and USER leave a capture on');
sql('ALTER TABLE on_ RENAME TO moved; CREATE VIEW on_ AS TABLE moved');
is(problems('on_'), '', 'a rename is no swap');

captured('rekeyed', 'v int NOT NULL, w int NOT NULL', 'VALUES (1, 1, 1)');
sql('ALTER TABLE rekeyed DROP CONSTRAINT rekeyed_pkey, ADD PRIMARY KEY (v)');
is(problems('rekeyed'), 'capture_gap:critical:test', 'another key');

sql(q{CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE ROLE landlord; CREATE SCHEMA land AUTHORIZATION landlord;
	CREATE TABLE land.one PARTITION OF parts FOR VALUES IN (1); CREATE TABLE two PARTITION OF parts FOR VALUES IN (2); CREATE TABLE three_ PARTITION OF parts FOR VALUES IN (3);
	SELECT queen.declare_capture('parts', 'parts'), queen.subscribe('parts', 'test'); DROP TABLE two; ALTER TABLE parts DETACH PARTITION three_});
is(problems('parts'), '', 'partitions that send their deletions leave no gap');
sql('DROP OWNED BY landlord CASCADE');
is(problems('parts'), 'capture_gap:critical:test', 'one that a cascade takes does');

captured('buried', 'v int', 'VALUES (1)');
sql(q{SELECT queen.configure('buried', '{"max_deliveries": 1}'), queen.rebuild('buried', 'test')});
wait_until(sub { sql(q{SELECT count(queen.nack(lease)) FROM queen.pop('buried', 'test')}); sql(q{SELECT count(*) FROM queen.search_dead('buried')}) }, 'a dead letter');
settle('buried');
is(problems('buried'), 'capture_gap:critical:test', 'and so does a rebuild whose emptying has died');

# ---- a rebuild ----

captured('r', 'v int', 'VALUES (1), (2), (3)', '"partitions": 1');
sql(q{SELECT queen.subscribe('r', 'other', 'latest'); INSERT INTO r VALUES (4); DELETE FROM r WHERE id = 4; SET session_replication_role = replica; DELETE FROM r WHERE id = 1});
my $lease = sql(q{SELECT lease FROM queen.pop('r', 'test', lease_time => '1 hour')});
$writer = background($node);
$writer->query_safe('SET client_min_messages = error; SET session_replication_role = replica; BEGIN; DELETE FROM r WHERE id = 2');
sql(q{SELECT queen.rebuild('r', 'test')});
await_detail('r', qr/waits for group "test"/);
is(sql("SELECT queen.ack('$lease') IS NOT NULL"), 't', 'a rebuild waits for the consumer that has an earlier event');
wait_for_sql($node, q{SELECT count(*) = 1 FROM queen.list_messages('r') WHERE message ->> 'op' = 'e'}, 'the emptying');
$writer->query_safe('COMMIT');
$writer->quit;
sql('ALTER TABLE t ADD later int DEFAULT 1');
settle('t');
is(sql(q{SELECT count(*) FROM queen.list_messages('r') WHERE message ->> 'op' = 'r'}), 0, 'and sends no row until the copy is empty');
wait_until(sub { events('r'); problems('r') !~ /resend/ }, 'the rebuild');
is(sql(q{SELECT string_agg(event ->> 'op', '' ORDER BY n) FROM seen WHERE queue = 'r'}), 'cccer', 'it skips the events in between');
is(problems('r'), 'capture_gap:critical:other capture_gap:critical:test', 'it closes no gap that was committed after its call');
sql(q{SELECT queen.rebuild('r', 'test')});
wait_until(sub { events('r'); problems('r') !~ /resend/ }, 'the rebuild');
is(problems('r'), 'capture_gap:critical:other', "and none of another group");
is(sql(q{SELECT string_agg(message ->> 'op', '') FROM queen.pop('r', 'other', 100)}), 'cd', 'which gets nothing of it');
is(sql(q{SELECT queen.dismiss_problem('r', 'capture_gap')}) . problems('r') . problem('r'), 1, 'a gap can be dismissed');
sql('SET session_replication_role = replica; DELETE FROM r');
like(problems('r'), qr/gap:critical:other/, 'until the next');

is(sql('SELECT * FROM queen.verify()'), '', 'queen.verify() finds nothing');
check_log($node);
done_testing();
