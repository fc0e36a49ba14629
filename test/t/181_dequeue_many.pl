# queen.dequeue_many beside other sessions: moved rows, the walk over keys, and what both cost.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('many', streaming => 'logical', settings => "autovacuum = off\nfull_page_writes = off\nqueen.timers = off\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };

$sql->(<<'SQL');
CREATE FUNCTION put(queue text, jobs integer, keys integer DEFAULT NULL) RETURNS integer LANGUAGE sql AS $$
	SELECT cardinality(queen.enqueue_array(queue, array_agg(format('"%s"', rpad(n::text, 198))), keys => array_agg((n % keys)::text)))
	FROM generate_series(1, jobs) n
$$;
CREATE TABLE done (message_id uuid PRIMARY KEY);
CREATE PROCEDURE work(queue text, calls integer, most integer, record boolean DEFAULT false) LANGUAGE plpgsql AS $$
DECLARE
	ids uuid[];
	receipts uuid[];
BEGIN
	FOR i IN 1..calls LOOP
		SELECT array_agg(message_id), array_agg(receipt) INTO ids, receipts FROM queen.dequeue_many(queue, most, '1 h', '0', ids, receipts);
		INSERT INTO done SELECT unnest(ids) WHERE record;
		COMMIT;
	END LOOP;
	PERFORM queen.complete_batch(ids, receipts) WHERE ids IS NOT NULL;
END
$$;
SQL

sub jobs { return $sql->("SELECT string_agg(state || ' ' || count, ', ') FROM queen.count_jobs('$_[0]', 'ready, running')") }

# What a call of 100 adds to one of the transaction's statistics.
sub counted
{
	my ($queue, $statistic) = @_;

	return $sql->("BEGIN; SELECT FROM queen.dequeue_many('$queue', 100, '1 h'); SELECT pg_stat_get_xact_$statistic; COMMIT") =~ s/\s//gr;
}

# ---- costs

$sql->(q{SELECT put('plain', 5000); VACUUM queen.messages});
my $start = $sql->('SELECT pg_current_wal_insert_lsn()');
$sql->(q{CALL work('plain', 50, 100)});
cmp_ok($sql->("SELECT round((pg_current_wal_insert_lsn() - '$start') / 5000)"), '<=', 700, 'a job of 200 bytes costs at most 700 of WAL, with what logical decoding adds');
is(jobs('plain'), 'ready 0, running 0', 'for all of the jobs');

# the first call of a queue audits its keys, and another may
$sql->(q{SELECT put('small', 2000, 2000)});
ok((grep { counted('small', "numscans('queen.messages_keyed_idx'::regclass)") < 10 } 1 .. 6), 'a hundred keys with one job each share a few index scans');

# ---- a publication gets a delivery as an update

my $updated = "tuples_updated('queen.messages'::regclass)";
$sql->(q{SELECT put('published', 200)});
is(counted('published', $updated), 0, 'rows are moved although wal_level is logical');
$sql->('CREATE PUBLICATION jobs FOR TABLE queen.messages');
is(counted('published', $updated), 100, 'but not if the table is published');
$sql->('DROP PUBLICATION jobs');

# ---- an open transaction has moved rows

my $open = background($node);
$sql->(q{SELECT put('open', 150); SELECT queen.configure('open', '{"retry_delay": 0}')});
my $id = $open->query_safe(q{BEGIN; SELECT min(message_id::text) FROM queen.dequeue_many('open', 100, '1 h')});
is($sql->("SELECT state FROM queen.get_job('open', '$id')"), 'running', 'others see its job as running');
is($sql->(q{SELECT count(*) FROM queen.dequeue_many('open', 100, '1 h')}), 50, 'and take the rest without waiting');
is($sql->("SELECT queen.cancel_job('open', '$id')"), 'cancelling', 'and can cancel the job');
$open->query_safe('ROLLBACK');
$sql->(q{CALL work('open', 101, 100)});
is(jobs('open'), 'ready 0, running 50', 'its rollback gives the jobs back');
is($sql->("SELECT count(*) FROM queen.messages WHERE message_id = '$id'"), 0, 'and the cancelled one ends');

# ---- jobs arrive during a walk, whose snapshot does not see them

$sql->(<<'SQL');
SELECT put('late', 50, 50);
CALL work('late', 2, 100);
SELECT put('late', 50, 50);
CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NEW; END $$;
CREATE TRIGGER hold BEFORE UPDATE ON queen.messages FOR EACH ROW EXECUTE FUNCTION hold();
SQL
my $gate = background($node);
$gate->query_safe('SELECT pg_advisory_lock(1)');
$open->query_until(qr/started/, "\\echo started\nSELECT count(*) FROM queen.dequeue_many('late', 100, '1 h') \\gset\n");
wait_for_sql($node, q{SELECT count(*) = 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted}, 'the walk to stop at its first job');
$sql->(q{SELECT put('late', 50, 50)});
$gate->query_safe('SELECT pg_advisory_unlock(1)');
is($open->query_safe(q{SELECT :count + count(*) FROM queen.dequeue_many('late', 100, '1 h')}), 100, 'their keys keep their turns');
$sql->('DROP TRIGGER hold ON queen.messages');

# ---- a walk meets a job that its own call has buried

# Key a has a job that a producer holds, and then one that was replaced. Key b has retries for three turns, and the call stops in the second.
# An index stops it, because rows of a table with a trigger are deleted in another way.
$sql->(<<'SQL');
SELECT queen.create_queue('buried', 'work', '{"dedup_until": "done", "keep_finished": "1 h", "visibility_timeout": "1 h"}');
SELECT queen.enqueue('buried', to_jsonb(n), key => CASE WHEN n < 3 THEN 'a' ELSE 'b' END, dedup_key => n::text) FROM generate_series(1, 7) n;
CREATE TABLE first AS SELECT message_id, receipt, message::integer AS n FROM queen.dequeue('buried', 10);
CREATE FUNCTION stop(attempts integer) RETURNS boolean IMMUTABLE LANGUAGE plpgsql AS $$
	BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN true; END $$;
CREATE INDEX stop ON queen.messages (stop(delivery_attempts)) WHERE message = '6' AND receipt IS NOT NULL;
SQL
$open->query_safe(q{BEGIN; SELECT queen.enqueue('buried', '2', dedup_key => '2', on_duplicate => 'replace', delay => '1 h')});
$gate->query_safe(q{BEGIN; SELECT pg_advisory_xact_lock(1); SELECT queen.enqueue('buried', '1', dedup_key => '1')});
$sql->(q{SELECT CASE WHEN n < 3 THEN queen.requeue(message_id, receipt) ELSE queen.retry(message_id, receipt, '0') END FROM first ORDER BY n});
$open->query_safe('COMMIT');
$open->query_until(qr/started/, "\\echo started\nSELECT count(*) FROM queen.dequeue_many('buried', 20) \\gset\n");
wait_for_sql($node, q{SELECT count(*) = 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted}, 'the call to stop between two turns of the key');
$gate->query_safe('COMMIT');
is($open->query_safe('SELECT :count'), 6, 'the walk takes the job that was held, and passes the buried one');
$sql->('DROP INDEX queen.stop');
$_->quit foreach $open, $gate;

# ---- producers and workers at once, and a crash

my $run = load(
	$node, '-c 6 -t 30',
	put => "SELECT put('load', 40, (ARRAY[NULL, 3, 40])[1 + floor(random() * 3)::integer]);",
	work => "CALL work('load', 2, 30, true);");
finish_load($run, 'no job is delivered twice');
$sql->(q{SELECT put('load', 500, 300)});
my $total = $sql->(q{SELECT (SELECT count(*) FROM done) + count FROM queen.count_jobs('load', 'ready')});
$sql->(q{CREATE TABLE held AS SELECT message_id, receipt FROM queen.dequeue_many('load', 100, '1 h')});
kill_and_revive($node, 0);
is($sql->('SELECT count(*) FILTER (WHERE queen.complete(message_id, receipt)) FROM held'), 100, 'receipts of moved rows outlast a crash');
$sql->(q{CALL work('load', 100, 100, true)});
is($sql->('SELECT count(*) + 100 FROM done'), $total, 'every job is delivered');
is($sql->('SELECT count(*) FROM queen_internal.rollup_drift()'), 0, 'the counts are right');

check_log($node);
done_testing();
