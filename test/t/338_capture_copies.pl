# Captures in dumps, subscriptions and prepared transactions.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Capture;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = capture_node(settings => "max_prepared_transactions = 2\nwal_level = logical\nmax_wal_senders = 4\n");
my $sent = q{SELECT coalesce(sum(end_offset - base_offset + 1), 0) FROM queen.log_segments};

sql(q{
	CREATE ROLE app LOGIN; GRANT CREATE ON SCHEMA public TO app; SELECT queen.grant_producer('app', 'it''s');
	SET ROLE app;
	CREATE TABLE p (gone int, id int PRIMARY KEY, "it's" int, secret int) PARTITION BY HASH (id);
	ALTER TABLE p DROP gone;
	CREATE TABLE p0 PARTITION OF p FOR VALUES WITH (MODULUS 2, REMAINDER 0);
	CREATE TABLE p1 PARTITION OF p FOR VALUES WITH (MODULUS 2, REMAINDER 1);
	SELECT queen.declare_capture('p', 'it''s', '{"columns": "it''s"}');
	INSERT INTO p SELECT generate_series(1, 10)});
my $listed = sql('SELECT * FROM queen.list_captures()');

# ---- dumps ----

my $dump = PostgreSQL::Test::Utils::tempdir() . '/dump';
$node->command_ok(['pg_dump', '-Fc', '-f', $dump, 'postgres'], 'pg_dump');
for (['whole', 10, '-j2'], ['whole', 10, '--clean'], ['schema', 0, '--schema-only'])
{
	my ($database, $events, $option) = @$_;

	sql("CREATE DATABASE $database") unless $option eq '--clean';
	# before PostgreSQL 18, --clean fails to drop the keys of partitions, which then go with their tables
	run_log(['pg_restore', '-d', $node->connstr($database), $option, $dump]);
	is($node->safe_psql($database, "SELECT * FROM queen.list_captures(); $sent"), "$listed\n$events", "pg_restore $option keeps the capture, and sends nothing");
	is($node->safe_psql($database, "INSERT INTO p VALUES (11); TRUNCATE p; $sent"), 2 * $events + 2, 'it works there');
}

# ---- a subscription ----

sql(q{CREATE PUBLICATION tables FOR TABLE p; SELECT pg_create_logical_replication_slot('copy', 'pgoutput')});
$node->safe_psql('schema', "CREATE SUBSCRIPTION copy CONNECTION '" . $node->connstr('postgres') =~ s/'/''/gr . "' PUBLICATION tables WITH (create_slot = false)");
$node->poll_query_until('schema', 'SELECT count(*) = 10 FROM p') or die 'timed out: the first copy';
sql('TRUNCATE p; INSERT INTO p VALUES (1), (2), (3); DELETE FROM p WHERE id = 3');
$node->poll_query_until('schema', 'SELECT count(*) = 2 FROM p') or die 'timed out: the changes';
is($node->safe_psql('schema', $sent), 2, 'a subscription sends nothing');
unlike(slurp_file($node->logfile), qr/are not sent/, 'and does not warn');
$node->safe_psql('schema', 'DROP SUBSCRIPTION copy');

# ---- prepared transactions ----

sql(q{CREATE TABLE t (id int PRIMARY KEY); SELECT queen.declare_capture('t', 't', '{"partitions": 1}')});
sql(q{BEGIN; INSERT INTO t VALUES (1); PREPARE TRANSACTION 'a'; BEGIN; INSERT INTO t VALUES (2); PREPARE TRANSACTION 'b'; INSERT INTO t VALUES (3)});
is(events('t'), '', 'a prepared transaction holds up later events, but no writer');
$node->restart;
sql(q{COMMIT PREPARED 'a'; ROLLBACK PREPARED 'b'});
is(wait_until(sub { events('t') }, 'the events'), 'c:1 c:3', 'its events follow its second phase');
sql(q{SELECT queen.drop_queue('t'); BEGIN; INSERT INTO t VALUES (4); PREPARE TRANSACTION 'a'; COMMIT PREPARED 'a'});
is(wait_until(sub { events('t') }, 'the event'), 'c:4', 'it creates a missing queue and partition');

check_log($node);
done_testing();
