# pg_repack copies a table and follows it by a trigger and a log while others write: queen's writes must reach it. Skipped where it is not installed;
# test/sql/added.sql has a trigger like its own. QUEEN_REPACKS=20 repacks every table twenty times, instead of the busiest ones once.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('repack', settings => "autovacuum = off\nqueen.maintain_interval = 1\nqueen.flush_timeout = 0\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };

plan skip_all => 'not available: pg_repack' unless $sql->(q{SELECT count(*) FROM pg_available_extensions WHERE name = 'pg_repack'});

# enough for a copy that lasts
$sql->(q{
	CREATE EXTENSION pg_repack;
	CREATE TABLE pushed (n bigserial);
	CREATE TABLE enqueued (n bigserial);
	CREATE TABLE buried (n bigserial);
	CREATE TABLE got (kind text, n bigint);
	SELECT count(queen.push('many', to_jsonb(i), 'p' || i)) FROM generate_series(1, 5000) i;
	SELECT count(*) FROM queen.pop('many', max_messages => 1000, max_partitions => 1000);
	SELECT count(queen.enqueue('idle', to_jsonb(i))) FROM generate_series(1, 5000) i;
	SELECT count(queen.schedule('later', 'k' || i, '1', delay => '1 day')) FROM generate_series(1, 5000) i;
	SELECT queen.create_queue('live', options => '{"completed_retention": 0}'), queen.subscribe('live', 'default'),
		queen.create_queue('work', 'work', '{"visibility_timeout": "1 h", "keep_finished": "1 day"}');
});
my $load = load($node, '-c 4 -j 1 -R 100 -T 86400',
	'push@6' => q{
BEGIN;
INSERT INTO pushed DEFAULT VALUES RETURNING n \gset
SELECT queen.push('live', to_jsonb(:n), 'p' || :n / 10, dedup_key => 'k' || :n);
INSERT INTO enqueued DEFAULT VALUES RETURNING n \gset
SELECT queen.enqueue('work', to_jsonb(:n));
SELECT count(queen.schedule('live timers', 'k' || :n, '1', delay => '0'));
COMMIT;
},
	'pop@4' => q{
BEGIN;
INSERT INTO got SELECT 'log', message::bigint FROM queen.pop('live', max_messages => 5, auto_ack => true);
INSERT INTO got SELECT 'work', message::bigint FROM queen.dequeue('work', 5) d WHERE queen.complete(d.message_id, d.receipt);
COMMIT;
},
	# what writes the other tables
	'rest' => q{
SELECT queen.fire_timers();
INSERT INTO buried DEFAULT VALUES RETURNING n \gset
SELECT queen.push('q' || :n, '1'), queen.subscribe('q' || :n, 'g'), queen.enqueue('w' || :n, '1');
SELECT queen.nack(lease, dead => true) FROM queen.pop('q' || :n, 'g');
SELECT queen.unsubscribe('q' || :n, 'g');
SELECT queen.drop_queue('w' || :n);
SELECT queen.declare_cron('rules', 'k' || :n, '0 0 1 1 *', '1');
});
# pg_repack refuses a table without a key
my @tables = $ENV{QUEEN_REPACKS}
	? split(/\n/, $sql->(q{SELECT conrelid::regclass FROM pg_constraint WHERE connamespace = 'queen'::regnamespace AND contype = 'p'}))
	: qw(queen.log_segments queen.log_cursors queen.messages queen.log_timers queen.finished_jobs);
wait_for_sql($node, 'SELECT count(*) > 10 FROM pushed', 'the load');
foreach my $table ((@tables) x ($ENV{QUEEN_REPACKS} // 1))
{
	my $file = $sql->("SELECT pg_relation_filenode('$table')");

	run_log([ 'pg_repack', '-h', $node->host, '-p', $node->port, '-d', 'postgres', '--no-kill-backend', '--wait-timeout', $PostgreSQL::Test::Utils::timeout_default, '--no-analyze', '-t', $table ]);
	isnt($sql->("SELECT pg_relation_filenode('$table')"), $file, "pg_repack of $table");
}
# as when its time is up
$load->{h}->signal('ALRM');
finish_load($load, 'queues work beside it');
wait_until(sub { $sql->(q{
	INSERT INTO got SELECT 'log', message::bigint FROM queen.pop('live', max_messages => 1000, max_partitions => 1000, auto_ack => true);
	INSERT INTO got SELECT 'work', message::bigint FROM queen.dequeue('work', 1000) d WHERE queen.complete(d.message_id, d.receipt);
	SELECT (SELECT lag FROM queen.list_groups('live')) + (SELECT sum(count) FROM queen.count_jobs('work') WHERE state IN ('ready', 'running', 'retrying'));
}) == 0 }, 'the last messages');
wait_for_sql($node, q{SELECT queen.count_timers('live timers') = 0}, 'the last timers');
my ($pushed, $buried) = map { $sql->("SELECT count(*) FROM $_") } qw(pushed buried);
note("$pushed messages, jobs and timers each, $buried dead letters");
is($sql->(q{SELECT sum(end_offset - base_offset + 1) FROM queen.log_segments JOIN queen.log_partitions USING (partition_id) JOIN queen.queues q USING (log_id) WHERE q.name = 'live timers'}),
	$pushed, 'each timer has fired once');
is($sql->("SELECT count(*) FROM queen.$_"), $buried, "no row of $_ is lost") foreach qw(dead_letters log_timer_rules);
is($sql->(q{SELECT count(*) FROM pushed WHERE n NOT IN (SELECT n FROM got WHERE kind = 'log')}), 0, 'no message of a log is lost');
is($sql->(q{SELECT count(*) FROM enqueued WHERE n NOT IN (SELECT n FROM got WHERE kind = 'work')}), 0, 'no message of a work queue is lost');
is($sql->(q{SELECT count FROM queen.count_jobs('work', 'completed')}), $pushed, 'each job is in the history');
is($sql->('SELECT count(*) FROM (SELECT FROM got GROUP BY kind, n HAVING count(*) > 1) twice'), 0, 'none came twice');
is($sql->('SELECT * FROM queen.verify()'), '', 'the tables agree');
$node->stop;
done_testing();
