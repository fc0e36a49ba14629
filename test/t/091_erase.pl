# Erasing 300 of a log's 300,000 messages beside producers and consumers, and messages in all other places.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('erase', settings => "autovacuum = off\njit = off\nqueen.flush_timeout = 0\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };

# A message is its offset, except the last of each segment. Partition 0 is not compressed, so that a dump shows its messages.
$sql->(<<'SQL');
CREATE PROCEDURE fill(partitions text[]) LANGUAGE sql AS $$
	SELECT count(*) FROM (
		SELECT (SELECT jsonb_agg(n) FROM generate_series(first, first + 998) n) || '"Jane Doe"' AS batch
		FROM generate_series(0, 29999, 1000) first OFFSET 0) b, unnest(partitions) p, queen.push_batch('q', batch, p)
$$;
SELECT queen.create_queue('q', options => '{"compression": "none"}'), queen.subscribe('q', 'beside');
CALL fill('{0}');
SELECT queen.configure('q', '{"compression": "zstd"}');
CALL fill('{1,2,3,4,5,6,7,8,9}');

CREATE TABLE batches (id serial, consumer_group text, partition text, first bigint, last bigint, kept int, pushed int, personal int);
CREATE FUNCTION consume(name text, most int) RETURNS boolean LANGUAGE sql AS $$
	INSERT INTO batches (consumer_group, partition, first, last, kept, pushed, personal)
	SELECT name, partition, min(msg_offset), max(msg_offset), count(*) FILTER (WHERE CASE jsonb_typeof(message) WHEN 'number' THEN message::int = msg_offset END),
		count(*) FILTER (WHERE message = 'true'), count(*) FILTER (WHERE message = '"Jane Doe"')
	FROM queen.pop('q', name, most, auto_ack => true) GROUP BY partition RETURNING true
$$;
CREATE PROCEDURE drain(name text) LANGUAGE plpgsql AS $$
BEGIN
	WHILE consume(name, 10000) OR (SELECT sum(lag) FROM queen.lag('q', name)) > 0 LOOP
		COMMIT;
	END LOOP;
END
$$;

CREATE TABLE stop ();
CREATE TABLE pushes ();
CREATE PROCEDURE work() LANGUAGE plpgsql AS $$
BEGIN
	FOR i IN 1 .. 10000 LOOP
		EXIT WHEN EXISTS (TABLE stop);
		PERFORM queen.push('q', 'true', (i % 9)::text), consume('beside', 300);
		INSERT INTO pushes DEFAULT VALUES;
		COMMIT;
		PERFORM pg_sleep(0.002);
	END LOOP;
END
$$;
SQL

sub in_dump
{
	my $file = PostgreSQL::Test::Utils::tempdir . '/dump';
	my $hex = unpack('H*', 'Jane Doe');

	system_or_bail('pg_dump', '-n', 'queen', '-e', 'queen', '-f', $file, $node->connstr('postgres'));
	return scalar(() = slurp_file($file) =~ /$hex|Jane Doe/g);
}
cmp_ok(in_dump(), '>=', 30, 'a dump shows the messages');

my $load = load($node, '-c 2 -t 1', work => 'CALL work()');
wait_for_sql($node, 'SELECT EXISTS (TABLE pushes)', 'the load');
is($sql->(q{CALL queen.erase('q', containing => '"Jane Doe"')}), 300, '300 messages are erased');
$sql->('INSERT INTO stop DEFAULT VALUES');
finish_load($load, 'producers and consumers had no error');
is($sql->('SELECT max(n) FROM (SELECT count(*) AS n FROM queen.log_segments GROUP BY xmin::text) s'), 10, 'in steps of ten segments');
$sql->("CALL drain('beside')");

$node->stop('immediate');
$node->start;
is(in_dump(), 0, 'a new dump has none of them, even after a crash');
$sql->("SELECT queen.subscribe('q', 'after')");
$sql->("CALL drain('after')");
my $pushes = $sql->('SELECT count(*) FROM pushes');
is($sql->("SELECT sum(kept), sum(pushed) FROM batches WHERE consumer_group = '$_'"), "299700|$pushes", "group $_ got all others, at their offsets")
  foreach qw(beside after);
is($sql->("SELECT sum(personal) FROM batches WHERE consumer_group = 'after'"), 0, 'and none that was erased');
is($sql->('SELECT bool_and(ok) FROM (SELECT first > lag(last) OVER (PARTITION BY consumer_group, partition ORDER BY id) AS ok FROM batches) s'),
	't', 'once, and in order');
$sql->("SELECT queen.push('q', 'true', '9')");
is($sql->("SELECT msg_offset FROM queen.peek('q', '9', 29999)"), 30000, 'an erased offset at the end is not reused');
is($sql->('SELECT count(*) FROM queen.verify()'), 0, 'verify finds nothing');

# Every other place that can hold a message, its headers, its key or its error.
$sql->(<<'SQL');
SELECT queen.create_queue('l', options => '{"compression": "none"}'), queen.create_queue('w', 'work', '{"max_delivery_attempts": 1}');
SELECT queen.push('l', '"Jane Doe"'), queen.enqueue('w', '"Jane Doe"');
SELECT queen.purge_queue('l'), queen.purge_queue('w');
SELECT queen.push('l', '"Jane Doe"', p, headers => '{"for": "Jane Doe"}', dedup_key => p) FROM unnest('{dead, retry}'::text[]) p;
SELECT queen.nack(lease, error => 'Jane Doe', delay => CASE partition WHEN 'retry' THEN interval '1 day' END, dead => partition = 'dead')
FROM queen.pop('l', max_messages => 2, max_partitions => 2);
SELECT queen.enqueue('w', '"Jane Doe"', key => 'Jane Doe', dedup_key => i::text, delay => CASE i WHEN 4 THEN interval '1 day' END) FROM generate_series(1, 4) i;
SELECT queen.retry(message_id, receipt, error => 'Jane Doe') FROM queen.dequeue('w');
SELECT queen.dequeue('w', 1, '1 h');
SELECT queen.schedule(q, 'Jane Doe', '"Jane Doe"', delay => '1 day'), queen.declare_cron(q, 'for Jane Doe', '@every 1000h', '"Jane Doe"') FROM unnest('{l, w}'::text[]) q;
SQL
is($sql->(q{CALL queen.erase('l', containing => '"Jane Doe"'); CALL queen.erase('w', containing => '"Jane Doe"')}), "6\n7",
	'jobs, timers, rules, dead letters and purged messages are erased');
is(in_dump(), 0, 'a new dump has nothing of them');
is($sql->('SELECT (SELECT count(*) FROM queen.job_keys) + (SELECT count(*) FROM queen.log_txns)'), 0, 'nor of their dedup keys');

check_partitions($node);
check_cursors($node);
check_log($node);
$node->stop;
done_testing;
