# Random load of everything on few partitions, with maintenance of the tables and with backends cancelled and terminated,
# followed by checks against what the same transactions wrote into tables of the user's:
#   no message lost or invented; order in each partition; each group exactly once in effect.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('load', preload => $ENV{QUEEN_LOAD_PRELOAD} // 'queen_test, queen', settings => "track_commit_timestamp = on\nautovacuum_naptime = 1s\ndeadlock_timeout = 200ms\nqueen.push_buffer_size = 64kB\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };

$sql->(q{
	CREATE TABLE sent (part text, tx text, seq int, client text, n int, began timestamptz);
	CREATE TABLE got (grp text, part text, off bigint, tx text, seq int, how text);
	CREATE TABLE taken (lease uuid, grp text, part text, off bigint, tx text, seq int);
	CREATE INDEX ON taken (lease);
	CREATE TABLE lost (lease uuid, grp text);
	CREATE TABLE disturbed (what text);
	SELECT queen.create_queue('q', options => '{"max_deliveries": 1000, "lease_time": "1 s"}');
	SELECT queen.create_queue('q', options => '{"retry_delay": "10 ms"}');
	SELECT queen.subscribe('q', name) FROM unnest('{auto,ack,nack}'::text[]) name;

	-- k messages to random partitions, some in savepoints that roll back
	CREATE FUNCTION send(who text, num int, k int) RETURNS void LANGUAGE plpgsql AS $$
	DECLARE
		start timestamptz := clock_timestamp();
		tx text := gen_random_uuid();
		p text;
	BEGIN
		FOR i IN 1..k LOOP
			p := 'p' || 1 + floor(random() * 5)::int;
			BEGIN
				-- some so large that what follows waits in a file
				PERFORM queen.push('q', jsonb_build_object('tx', tx, 'seq', i, 'pad', repeat('x', CASE WHEN random() < 0.03 THEN 70000 ELSE 10 END)), partition => p);
				INSERT INTO sent VALUES (p, tx, i, who, num, start);
				IF random() < 0.2 THEN RAISE EXCEPTION 'back'; END IF;
			EXCEPTION WHEN raise_exception THEN NULL;
			END;
		END LOOP;
	END $$;

	-- complete the messages of a lease together with the work; the lease may be lost
	CREATE FUNCTION finish(l uuid, verb text) RETURNS void LANGUAGE plpgsql AS $$
	DECLARE
		up bigint;
		answer text;
	BEGIN
		SELECT min(off) + floor(random() * (max(off) - min(off) + 1))::bigint INTO up FROM taken WHERE lease = l;
		IF up IS NULL THEN RETURN; END IF;
		IF random() < 0.2 THEN PERFORM queen.extend(l); END IF;
		CASE verb
			WHEN 'ack' THEN
				PERFORM queen.ack(l);
				INSERT INTO got SELECT grp, part, off, tx, seq, verb FROM taken WHERE lease = l;
			WHEN 'part' THEN
				-- up may be a hole: what lies below it is completed
				PERFORM queen.ack(l, up);
				INSERT INTO got SELECT grp, part, off, tx, seq, verb FROM taken WHERE lease = l AND off <= up;
				IF random() < 0.5 THEN PERFORM queen.release(l); END IF;
			WHEN 'nack' THEN
				SELECT off INTO up FROM taken WHERE lease = l ORDER BY random() LIMIT 1;
				answer := queen.nack(l, up, delay => make_interval(secs => floor(random() * 2) * 0.02), dead => random() < 0.1);
				INSERT INTO got SELECT grp, part, off, tx, seq, CASE WHEN off = up THEN answer ELSE verb END FROM taken WHERE lease = l AND (off < up OR answer = 'dead' AND off = up);
			WHEN 'release' THEN PERFORM queen.release(l);
		END CASE;
	EXCEPTION WHEN SQLSTATE 'QN001' THEN
		INSERT INTO lost SELECT l, grp FROM taken WHERE lease = l LIMIT 1;
	END $$;

	CREATE FUNCTION consume(g text, auto boolean) RETURNS uuid LANGUAGE plpgsql AS $$
	DECLARE
		m record;
		l uuid;
	BEGIN
		FOR m IN SELECT * FROM queen.pop('q', g, 1 + floor(random() * 20)::int, auto_ack => auto, max_partitions => CASE WHEN auto THEN 3 ELSE 1 END) LOOP
			IF auto THEN
				INSERT INTO got VALUES (g, m.partition, m.msg_offset, m.message ->> 'tx', (m.message ->> 'seq')::int, 'auto');
			ELSE
				INSERT INTO taken VALUES (m.lease, g, m.partition, m.msg_offset, m.message ->> 'tx', (m.message ->> 'seq')::int);
				l := m.lease;
			END IF;
		END LOOP;
		RETURN l;
	END $$;
});

my $push = <<'SQL';
\set n :n + 1
\set k random(1, 5)
\set lost random(1, 6)
BEGIN;
SELECT send(':who' || :client_id, :n, :k);
\if :lost = 1
ROLLBACK;
\else
\if :lost = 2
SELECT send(':who' || :client_id, :n, 1);
\endif
COMMIT;
\endif
SQL
my $push_rr = "\\set n :n + 1\nBEGIN ISOLATION LEVEL REPEATABLE READ;\nSELECT count(*) FROM lost;\nSELECT send(':who' || :client_id, :n, 2);\nCOMMIT;\n";
my $auto = <<'SQL';
\set lost random(1, 4)
BEGIN;
SELECT consume('auto', true);
\if :lost = 1
ROLLBACK;
\else
COMMIT;
\endif
SQL
my $ack = <<'SQL';
\set lost random(1, 12)
\set verb random(1, 8)
\set slow random(1, 60)
SELECT coalesce(consume('GROUP', false)::text, '') AS lease \gset
\if :slow = 1
\sleep 1100 ms
\endif
BEGIN LEVEL;
SELECT finish(nullif(':lease', '')::uuid, CASE :verb WHEN 1 THEN 'release' WHEN 2 THEN 'part' WHEN 3 THEN 'part' WHEN 4 THEN 'VERB' WHEN 5 THEN 'VERB' ELSE 'ack' END);
\if :lost = 1
ROLLBACK;
\else
COMMIT;
\endif
SQL
# Transactions that fail behind their flush: they leave holes. pgbench goes on after this SQLSTATE.
my $fail = <<'SQL';
BEGIN;
SELECT send('fails', 0, 2);
SELECT queen_test_run_at_commit($$DO 'BEGIN RAISE serialization_failure; END'$$);
COMMIT;
SQL
my $maintain = '';
foreach my $command ('VACUUM', 'ANALYZE', 'REINDEX TABLE CONCURRENTLY', 'VACUUM (INDEX_CLEANUP on)')
{
	$maintain .= "$command queen.$_;\n\\sleep 20 ms\n" foreach qw(log_segments log_cursors log_consumers log_partitions queues log_groups);
}
$maintain .= "INSERT INTO disturbed VALUES ('maintenance');\n";
$sql->(q{
	CREATE FUNCTION interrupt() RETURNS void LANGUAGE plpgsql AS $$
	DECLARE
		victim int;
	BEGIN
		FOR i IN 1..50 LOOP
			PERFORM pg_stat_clear_snapshot();
			SELECT pid INTO victim FROM pg_stat_activity WHERE application_name = 'victim' AND state = 'active' AND (query ~ 'COMMIT' OR i > 40) ORDER BY random() LIMIT 1;
			EXIT WHEN FOUND;
			PERFORM pg_sleep(0.0005);
		END LOOP;
		INSERT INTO disturbed SELECT 'signal' WHERE CASE WHEN random() < 0.5 THEN pg_cancel_backend(victim) ELSE pg_terminate_backend(victim) END;
	END $$});
my %runs = (
	# at a rate with which consumers keep up, so that readers are at the tail, where the races are
	'pushers' => load($node, '-c 6 -R 300 -D n=0 -D who=a', 'push@3' => $push, 'push_rr@1' => $push_rr),
	'pushers that fail' => load($node, '-c 1 -R 60', 'fail' => $fail),
	'consumers with auto_ack' => load($node, '-c 4', 'auto' => $auto),
	'consumers with leases' => load($node, '-c 3', 'ack' => $ack =~ s/GROUP/ack/r =~ s/VERB/ack/gr =~ s/LEVEL//r),
	'consumers that fail, under REPEATABLE READ' =>
	  load($node, '-c 3', 'nack' => $ack =~ s/GROUP/nack/r =~ s/VERB/nack/gr =~ s/LEVEL/ISOLATION LEVEL REPEATABLE READ/r),
	'maintenance' => load($node, '-c 1', 'maintain' => $maintain),
	'signals' => load($node, '-c 1', 'interrupt' => "SELECT interrupt();\n\\sleep 50 ms\n"));

# Victims: the same, but they are cancelled and terminated, often in their commit; pgbench gives up then, and starts anew.
my ($victims, $generation);
my $replace_victims = sub {
	return if $victims && $victims->{h}->pumpable && $victims->{h}->pump_nb;
	$victims->{h}->finish if $victims;
	$generation++;
	local $ENV{PGAPPNAME} = 'victim';
	$victims = load($node, "-c 4 -R 1500 -D n=0 -D who=victim$generation.", 'push@2' => $push, 'auto' => $auto);
};
my $observer = background($node);
load_until(sub {
	$replace_victims->();
	return $observer->query_safe(q{
		SELECT (SELECT count(*) >= 3000 FROM sent WHERE client LIKE 'a%') AND EXISTS (SELECT FROM lost)
			AND (SELECT count(*) FILTER (WHERE what = 'signal') >= 40 AND bool_or(what = 'maintenance') FROM disturbed)
			AND (SELECT count(*) = 15 FROM queen.log_cursors WHERE changes > 32)}) eq 't';
}, values %runs);
$observer->quit;
finish_load($runs{$_}, $_) foreach sort keys %runs;
if ($victims)
{
	stop_load($victims);
	$victims->{h}->finish;
}
# a backend whose client has given up may still be committing
wait_for_sql($node, "SELECT count(*) = 0 FROM pg_stat_activity WHERE application_name = 'victim'", 'the victims to exit');

# ---- what is left ----

drain($node, 'q', $_, "INSERT INTO got SELECT '$_', partition, msg_offset, message ->> 'tx', (message ->> 'seq')::int, 'rest' FROM queen.pop('q', '$_', 100000, max_partitions => 100, auto_ack => true)")
  foreach 'auto', 'ack', 'nack';
$sql->(q{
	CREATE TABLE log AS SELECT p AS part, msg_offset AS off, message ->> 'tx' AS tx, (message ->> 'seq')::int AS seq, enqueued_at
	FROM unnest(ARRAY['p1', 'p2', 'p3', 'p4', 'p5']) p, queen.peek('q', p, max_messages => 100000);
	CREATE UNIQUE INDEX ON log (part, off);
	CREATE INDEX ON log (tx, seq);
	ANALYZE;
});
diag($sql->(q{SELECT 'load: ' || (SELECT count(*) FROM sent) || ' messages, ' || (SELECT count(DISTINCT tx) FROM sent) || ' transactions, '
	|| (SELECT count(*) FROM sent WHERE client LIKE 'victim%') || ' by victims, ' || (SELECT count(*) FROM lost) || ' leases lost, '
	|| (SELECT sum(gap) FROM (SELECT base_offset - lag(end_offset, 1, -1::bigint) OVER (PARTITION BY partition_id ORDER BY base_offset) - 1 AS gap FROM queen.log_segments) g) || ' holes, '
	|| (SELECT sum(changes) FROM queen.log_cursors) || ' changes of cursors'}));
cmp_ok($sql->('SELECT count(*) FROM sent'), '>', 1000, 'there was load');
is($sql->('SELECT count(*) FROM queen.log_cursors WHERE changes > 32'), '15', 'of three groups on five partitions, over several eras');

is($sql->('SELECT count(*) FROM sent FULL JOIN log USING (part, tx, seq) WHERE sent.n IS NULL OR log.off IS NULL'), '0', 'no message is lost or invented');
is($sql->('SELECT count(*) FROM (SELECT 1 FROM log GROUP BY part, tx, seq HAVING count(*) > 1) d'), '0', 'none is there twice');
is($sql->('SELECT count(*) FROM (SELECT enqueued_at < lag(enqueued_at) OVER (PARTITION BY part ORDER BY off) AS bad FROM log) l WHERE bad'), '0', 'time never steps back');
is($sql->(q{SELECT count(*) FROM (SELECT seq <= lag(seq) OVER (PARTITION BY part, tx ORDER BY off) AS bad FROM log) l WHERE bad}), '0', 'order of the calls in a transaction');
is($sql->(q{SELECT count(*) FROM (SELECT n < lag(n) OVER (PARTITION BY part, client ORDER BY off) AS bad FROM log JOIN sent USING (part, tx, seq)) l WHERE bad}), '0', 'order of the transactions of a session');
is($sql->(q{
	WITH l AS (SELECT part, off, began, pg_xact_commit_timestamp(sent.xmin) AS ended FROM log JOIN sent USING (part, tx, seq))
	SELECT count(*) FROM (SELECT began > min(ended) OVER (PARTITION BY part ORDER BY off DESC ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS bad FROM l) o WHERE bad}),
	'0', 'a push that committed before another began has the lower offset');
is($sql->(q{
	SELECT count(*) FROM (SELECT g, part, off FROM log, unnest(ARRAY['auto', 'ack', 'nack']) g) l FULL JOIN got ON g = grp AND l.part = got.part AND l.off = got.off
	WHERE g IS NULL OR grp IS NULL}), '0', 'each group has had every message, and no other');
is($sql->('SELECT count(*) FROM (SELECT 1 FROM got GROUP BY grp, part, off HAVING count(*) > 1) d'), '0', 'exactly once in effect');
is($sql->(q{SELECT count(*) FROM got JOIN log USING (part, off) WHERE got.tx <> log.tx OR got.seq <> log.seq}), '0', 'with the right content');
is($sql->(q{SELECT count(*) FROM queen.dead_letters d FULL JOIN (SELECT * FROM got WHERE how = 'dead') g ON d.consumer_group = g.grp AND d.partition = g.part AND d.msg_offset = g.off
	WHERE d.dead_id IS NULL OR g.off IS NULL OR d.message ->> 'tx' <> g.tx}), '0', 'dead letters are those that were given up');
check_partitions($node);
check_cursors($node);
is($sql->(q{
	CREATE EXTENSION amcheck;
	SELECT count(bt_index_check(indexrelid, true)) > 10 FROM pg_index JOIN pg_class t ON t.oid = indrelid WHERE relnamespace = 'queen'::regnamespace}), 't', 'the indexes are whole');
check_log($node, qr/canceling statement due to user request/);
$node->stop;
done_testing();
