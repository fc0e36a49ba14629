# With the default intervals, a shrink survives interruptions and DDL, keeps positions and order, and lets the database sleep.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Sleep;
use Test::More;

my ($node, $session) = start_sleepy_node('space_interrupted', "shared_buffers = 64MB\nwal_receiver_status_interval = 60\n");
my $compactor = q{pg_stat_activity WHERE backend_type = 'queen compactor'};
my $is_small = q{SELECT pg_relation_size('queen.messages') + pg_relation_size('queen.log_segments') < 4e6};

sub sql { return $node->safe_psql('postgres', $_[0]) }
sub position { return sql(q{SELECT resume_after FROM queen.follow('log', after => 'now')}) }
sub follow { return sql("SET client_min_messages = error; SELECT count(payload), bool_or(missed) FROM queen.follow('log', after => '$_[0]')") }

# Let time pass until the query returns true.
sub in_time
{
	my ($query) = @_;

	wait_until(sub {
		return 1 if sql($query) eq 't';
		advance_clock(10);
		kill 'USR1', split /\n/, sql(q{SELECT DISTINCT pid FROM queen.pg_stat_queen_workers WHERE pid IS NOT NULL});
		return 0;
	}, $query);
}

sub backlog
{
	sql(q{SELECT count(queen.push_bytes('old log', bytes, (n % 4000)::text)) FROM noise, generate_series(1, 4000) n;} x 3
		  . q{SELECT count(queen.enqueue_bytes('old jobs', bytes)) FROM noise, generate_series(1, 12000)});
}

# The compactor cannot finish until the returned session ends.
sub drop_backlog
{
	my $reader = background($node);

	$reader->query_safe('BEGIN; LOCK queen.messages, queen.log_segments IN ACCESS SHARE MODE');
	sql(q{SELECT queen.drop_queue('old jobs'), queen.drop_queue('old log')});
	return $reader;
}

# Those of the dropped log do not count: the compactor can start for the jobs' table before the keeper has deleted them.
sub dumped_segments
{
	my $partition = sql(q{SELECT partition_id FROM queen.log_partitions JOIN queen.queues q USING (log_id) WHERE q.name = 'log'});
	my ($dump) = run_command([ 'pg_dump', $node->connstr('postgres') ]);
	my ($rows) = $dump =~ /^COPY queen\.log_segments .*?\n(.*?)^\\\./ms;

	return scalar(() = $rows =~ /^$partition\t/mg);
}

sub await_compactor { in_time("SELECT count(*) = 1 FROM $compactor AND query ~ 'VACUUM'") }

sql(q{CREATE TABLE noise AS SELECT string_agg(sha512(int4send(n)), '') AS bytes FROM generate_series(1, 26) n});
ask('BEGIN; SELECT pg_current_xact_id()');
sql(q{DO $$ BEGIN FOR n IN 1..300 LOOP PERFORM queen.push_bytes('log', bytes) FROM noise; COMMIT; END LOOP; END $$});
my $at_push = position();
ask('COMMIT');
pass_time(5);
my $later = position();
sql(q{SELECT queen.push_bytes('log', bytes) FROM noise});
backlog();
sql(q{SELECT queen.enqueue_bytes('jobs', '1'::bytea || bytes) FROM noise});

my $reader = drop_backlog();
foreach my $signal ('cancel', 'terminate')
{
	await_compactor();
	my $pid = sql("SELECT pid FROM $compactor");
	sql("SELECT pg_${signal}_backend($pid)");
	wait_for_sql($node, "SELECT count(*) = 0 FROM $compactor AND pid = $pid", 'the exit');
	pass("pg_${signal}_backend stops the compactor");
}
await_compactor();
is(dumped_segments(), 301, 'a dump has all segments');
$reader->quit;
in_time($is_small);
is(follow($later), '1|f', 'a follower keeps its position');
is(sql(q{SELECT count(*) FROM queen.pop('log', max_messages => 1000)}), '301', 'a consumer gets all');
# as an erasure does
sql(q{UPDATE queen.log_segments SET blob = blob WHERE base_offset = 299});
wait_until(sub { sql('VACUUM queen.log_segments'); follow($at_push) eq '1|t' }, 'the old version to be pruned');
pass('a follower is told if a rewritten message may have been committing at its position');
in_time("SELECT count(*) = 0 FROM $compactor");
fall_asleep();
pass('the database falls asleep again');
$session->quit;

backlog();
sql(q{SELECT queen.enqueue_bytes('jobs', '2'::bytea || bytes) FROM noise});
$reader = drop_backlog();
await_compactor();
# in this order, or a first truncation could leave too little to be worth another
$node->stop('immediate');
$reader->quit;
with_clock(sub { $node->start });
in_time($is_small);
is(sql(q{SELECT string_agg(chr(get_byte(payload, 0)), '') FROM queen.dequeue('jobs', 10)}), '12', 'the work goes on after a crash');
is(sql('SELECT count(*) FROM queen.verify()'), '0', 'verify finds nothing');

backlog();
sql(q{SELECT queen.enqueue_bytes('jobs', '3'::bytea || bytes) FROM noise});
$reader = drop_backlog();
await_compactor();
$reader->query_safe('DROP EXTENSION queen; ROLLBACK');
$reader->quit;
$node->safe_psql('template1', 'DROP DATABASE postgres');
pass('the extension and the database can be dropped meanwhile');

$node->stop;
check_log($node);
done_testing;
