# Exports and listings beside a rewrite of one of their tables: they are complete, or fail.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use Queen;
use Test::More;

turn_off(qw(cleanup));    # it compares exports, which the cleanup would change

my $node = new_node('rewrite', streaming => 1, settings => "autovacuum = off\nhot_standby_feedback = on\n");

sub sql { return $node->safe_psql('postgres', $_[0]); }
sub rows_of { return "SELECT rows_of(\$\$queen.$_[0]\$\$)"; }

sql(q{
	SELECT queen.push('log', to_jsonb(n), dedup_key => n::text), queen.enqueue('work', to_jsonb(n), dedup_key => n::text) FROM generate_series(1, 3) n;
	SELECT queen.declare_cron(q, 'rule', '@yearly', '1') FROM unnest('{log, work}'::text[]) q;
	SELECT queen.configure('work', '{"keep_finished": "1 day"}'), queen.configure_key('work', 'key', '{"max_in_flight_per_key": 1}');
	SELECT queen.nack(lease, dead => true) FROM queen.pop('log', 'g');
	SELECT queen.complete(message_id, receipt) FROM queen.dequeue('work');
	SELECT queen.fail(message_id, receipt) FROM queen.dequeue('work');

	-- as after pg_repack, the rows are the same, but a later transaction has written them
	CREATE PROCEDURE rewrite(name text) LANGUAGE plpgsql AS $$
	BEGIN
		EXECUTE (SELECT format('ALTER TABLE %s ALTER %I TYPE %s USING coalesce(%2$I, %2$I)', attrelid::regclass, attname, atttypid::regtype)
			FROM pg_attribute WHERE attrelid = ('queen.' || name)::regclass AND attnum > 0 AND attcollation = 0 AND attgenerated = ''
			ORDER BY (SELECT count(*) FROM pg_depend WHERE refobjid = attrelid AND refobjsubid = attnum), attnum LIMIT 1);
	END $$;
	CREATE FUNCTION rows_of(call text, OUT result text) LANGUAGE plpgsql SET client_min_messages = warning AS $$
	BEGIN
		EXECUTE 'SELECT count(*) FROM ' || call INTO result;
	EXCEPTION WHEN OTHERS THEN
		result := SQLSTATE;
	END $$});

my %tables = (
	log => [qw(queues log_partitions log_starts log_segments log_txns log_groups log_cursors)],
	work => [qw(messages job_keys finished_jobs job_attempts key_limits log_timers log_timer_rules dead_letters)]);
my $old_snapshot = 'BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1';
my ($reader, $writer) = (background($node), background($node));

sub is_complete_after_waiting
{
	my ($call, $table) = @_;
	my $expected = $reader->query_safe(rows_of($call));

	die "$call: $expected" unless $expected =~ /^[1-9]\d?$/;
	$writer->query_safe("BEGIN; CALL rewrite('$table')");
	$reader->query_until(qr/sent/, "\\echo sent\n" . rows_of($call) . " \\gset\n");
	wait_for_sql($node, q{SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'relation' AND query ~ 'rows_of'}, "$call to wait");
	$writer->query_safe('COMMIT');
	is($reader->query_safe("SELECT :'rows_of'"), $expected, "$call is complete after waiting for a rewrite of $table");
}

foreach my $queue (sort keys %tables)
{
	foreach my $table (@{ $tables{$queue} })
	{
		$reader->query_safe($old_snapshot);
		$writer->query_safe("CALL rewrite('$table')");
		is($reader->query_safe(rows_of("export_queue('$queue')") . '; COMMIT'), '40001', "an export refuses a snapshot from before a rewrite of $table");
	}
	$reader->query_safe("BEGIN; DECLARE c CURSOR FOR SELECT queen.export_queue('$queue'); MOVE 1 IN c");
	is( $reader->query_safe(qq{
			SELECT unnest(string_to_array('@{ $tables{$queue} }', ' '))
			EXCEPT SELECT relname FROM pg_locks JOIN pg_class c ON c.oid = relation WHERE pid = pg_backend_pid(); COMMIT}),
		'', "the export of a $queue queue locks its tables before its first line");
}

$reader->query_safe($old_snapshot);
$writer->query_safe("CALL rewrite('log_segments')");
is($reader->query_safe(rows_of("export_queue('work')")), sql(rows_of("export_queue('work')")), 'the tables of the other kind do not matter');
is($reader->query_safe(rows_of('verify()') . '; COMMIT'), '40001', 'verify does not take a rewrite for damage');

is_complete_after_waiting(@$_) foreach (
	[ "export_queue('work')", 'log_timers' ],
	[ "export_queue('log')", 'log_segments' ],
	[ "list_messages('log')", 'log_partitions' ],
	[ "list_partitions('log')", 'log_partitions' ],
	[ "list_groups('log')", 'log_groups' ],
	[ "list_key_limits('work')", 'key_limits' ],
	[ "search_dead('work')", 'dead_letters' ],
	[ "list_jobs('work', 'completed')", 'finished_jobs' ],
	[ 'describe_queues()', 'queues' ]);

like(($node->psql('postgres', q{BEGIN; DECLARE c CURSOR FOR SELECT queen.export_queue('work'); MOVE 1 IN c; TRUNCATE queen.dead_letters; MOVE ALL IN c}))[2],
	qr/queen\.dead_letters was rewritten/, 'an export notices a TRUNCATE by its own transaction');
$_->quit foreach $reader, $writer;

$node->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'base', has_streaming => 1);
$standby->start;
$reader = background($standby);
wait_for_sql($node, 'SELECT count(backend_xmin) > 0 FROM pg_stat_replication', 'the feedback of the standby');
foreach my $change ("CALL rewrite('log_timers')", 'DELETE FROM queen.dead_letters; REINDEX TABLE CONCURRENTLY queen.dead_letters')
{
	$reader->query_safe($old_snapshot);
	sql($change);
	$node->wait_for_catchup($standby);
	is($reader->query_safe(rows_of("export_queue('work')") . '; COMMIT'), '40001', "a standby refuses a snapshot from before $change");
}
is($reader->query_safe(rows_of("export_queue('work')")), sql(rows_of("export_queue('work')")), 'its next export is complete');
$reader->quit;

check_log($_) foreach $standby, $node;
$_->stop foreach $standby, $node;
done_testing();
