# The reseed floor by one process for all rings: a partition that a ring has lost is found within the interval, also while the ring is busy, and
# however many rings there are walks take no more than their share. Here a session does the steps; that the keeper does them is 040's matter.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('floor', preload => 'queen', settings => "queen.databases = 'nobody'\nqueen.hotlist_reseed_interval = 3600\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $keeper = background($node);
my $step = sub { return $keeper->query_safe('SELECT queen_test_ring_floor_step()') / 1e6 };
my $ring = sub { my ($queue, $what) = @_; return $sql->("SELECT $what FROM queen.pg_stat_queen_hotlist WHERE queue = '$queue' AND consumer_group = 'g'") };
my $lose = sub {
	my ($queue, $partition) = @_;
	return $sql->("SELECT queen_test_false_clear(q.queue_id, g.group_id, p.partition_id) FROM queen.queues q JOIN queen.log_groups g USING (queue_id) JOIN queen.log_partitions p USING (log_id) WHERE q.name = '$queue' AND g.name = 'g' AND p.name = '$partition'");
};
my $interval = sub { $node->adjust_conf('postgresql.conf', 'queen.hotlist_reseed_interval', "'$_[0]'"); $node->reload };
my $pop = sub { return "SELECT coalesce(string_agg(partition, ' ' ORDER BY partition), '') FROM queen.pop('$_[0]', 'g', max_partitions => " . ($_[1] // 100) . ', max_messages => 100, auto_ack => true)' };

is($step->(), 3600, 'without a ring the next look is after an interval');

# a ring that owes nothing, of a queue with three partitions
$sql->("SELECT queen.subscribe('q', 'g')");
$sql->($pop->('q'));
$sql->("SELECT queen.push('q', '1', p) FROM unnest('{a,b,c}'::text[]) p");
is($ring->('q', "ready || owes"), '3nothing', 'three partitions are ready');
is($lose->('q', 'b'), 't', 'one is forgotten');
is($sql->($pop->('q')), 'a c', 'so nobody is told of it');
is($sql->($pop->('q')), '', 'not later either');

$interval->('1 s');
wait_until(sub { $step->(); $ring->('q', 'ready') }, 'a walk');
is($ring->('q', "ready || ' ' || reseed_repairs"), '1 1', 'the floor finds it and counts it');
is($sql->($pop->('q')), 'b', 'and it is delivered');

# ---- a busy ring ----

$sql->("SELECT queen.push('q', to_jsonb(n), p) FROM unnest('{a,b,c}'::text[]) p, generate_series(1, 200) n");
is($lose->('q', 'c'), 't', 'a busy ring forgets one');
wait_until(sub {
	# the other two are ready at all times
	$sql->("SELECT queen.push('q', '0', p) FROM unnest('{a,b}'::text[]) p; SELECT count(*) FROM queen.pop('q', 'g', 1, auto_ack => true)");
	$step->();
	return $ring->('q', 'reseed_repairs') > 1;
}, 'a walk of the busy ring');
is($ring->('q', 'reseed_repairs'), '2', 'its floor finds that as well');

# ---- the share ----

$sql->("SELECT count(queen.push('big', '1', 'p' || n)) FROM generate_series(1, 600) n; SELECT queen.subscribe('big', 'g')");
$sql->($pop->('big', 1));
my $walks = $ring->('big', 'reseeds');
my $next;
wait_until(sub { $next = $step->(); $ring->('big', 'reseeds') > $walks }, 'a walk of the large queue');
my $walk_took = $ring->('big', 'last_reseed_time') / 1000;
cmp_ok($next, '>=', 99 * $walk_took, 'after a walk, the next one waits for ninety-nine times as long');
# the keeper would pause after the walks of these, too
$sql->("SELECT queen.drop_queue('big'), queen.drop_queue('q')");

# Rings that are due together are walked in one step.
$interval->('1 h');
$sql->("SELECT queen.subscribe('small' || n, 'g') FROM generate_series(1, 100) n");
$sql->("SELECT count(*) FROM generate_series(1, 100) n, queen.pop('small' || n, 'g')");
my $walked = sub { $sql->("SELECT sum(reseeds) FROM queen.pg_stat_queen_hotlist WHERE queue LIKE 'small%'") };
$interval->('1 s');
wait_until(sub { my $before = $walked->(); $step->(); $walked->() > $before + 1 }, 'a step with several walks');
pass('one step walks for several small queues');
$sql->("SELECT count(queen.drop_queue('small' || n)) FROM generate_series(1, 100) n");

# ---- what is gone ----

$sql->("SELECT queen.subscribe('gone', 'g')");
$sql->($pop->('gone'));
$sql->("SELECT queen.drop_queue('gone')");
cmp_ok($step->(), '>', 0, 'a ring of a queue that is gone is no matter');

$keeper->quit;

# ---- the keeper ----

$sql->("SELECT queen.subscribe('kept', 'g')");
$sql->($pop->('kept'));
$sql->("SELECT queen.push('kept', '1', p) FROM unnest('{a,b}'::text[]) p");
is($lose->('kept', 'a'), 't', 'a ring forgets one more');
$sql->("ALTER SYSTEM SET queen.databases = 'postgres'");
$node->reload;
ok($node->poll_query_until('postgres', "SELECT sum(reseed_repairs) = 1 FROM queen.pg_stat_queen_hotlist WHERE queue = 'kept'"), 'and the keeper finds it, though nobody pops');
is($sql->($pop->('kept')), 'a b', 'so it is delivered');

# ---- after a restart: a walk that no single pop has the time for ----

# from 20,000 on, recent pushes are tried first
my $partitions = $ENV{QUEEN_PARTITIONS} // 20500;
$sql->(q{SELECT queen.create_queue('wide', options => '{"retry_delay": 0, "max_deliveries": 1000}')});
$sql->("SELECT count(queen.push('wide', '1', 'p' || n)) FROM generate_series(1, $partitions) n");
# within the statement, which frees what the call has left
my (undef, $bytes) = split /\|/, $sql->("SELECT queen.subscribe('wide', 'g', 'latest'), (SELECT sum(total_bytes) FROM pg_backend_memory_contexts)");
cmp_ok($bytes, '<', 10e6, 'a subscription needs no memory for each partition');
$sql->("SELECT queen.push('wide', '2', 'last')");
# so that only a walk finds it
$sql->("SELECT count(queen.push('other', '1', 'p' || n)) FROM generate_series(1, 2000) n");
$interval->('1 h');
$node->restart;
my $hasty = background($node);
# A walk searches the segments once for each partition.
$hasty->query_safe(q{
	CREATE FUNCTION hasty_pop(OUT message jsonb, OUT searches bigint) LANGUAGE plpgsql AS $$
	DECLARE
		indexes oid[] := ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = 'queen.log_segments'::regclass);
		earlier bigint := (SELECT sum(pg_stat_get_xact_numscans(i)) FROM unnest(indexes) i);
	BEGIN
		SELECT m.message INTO message FROM queen.pop('wide', 'g', auto_ack => true) m;
		SELECT sum(pg_stat_get_xact_numscans(i)) - earlier INTO searches FROM unnest(indexes) i;
	END $$});
# The timeout grows slowly, so that on any machine many pops have the time for a page before one has it for the whole walk.
my $timeout = 1;
my ($got, $searches) = split /\|/, wait_until(sub {
	$timeout *= 1.25;
	return scalar $hasty->query('SET statement_timeout = ' . int($timeout) . '; SELECT * FROM hasty_pop()');
}, 'a pop that is not cancelled');
note("the last pop made $searches searches within $timeout ms");
is($got, '2', 'pops that are cancelled in it deliver in the end');
cmp_ok($searches, '<', $partitions, '… because each goes on where the one before was');
cmp_ok($ring->('wide', 'reseeds'), '<=', 1, '… and together they have walked no more than once');
$hasty->quit;

# too large for the gaps in earlier pages
$sql->("SELECT queen.push('wide', '3', 'p1', jsonb_build_object('a', (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 30) n)))");
$node->restart;
is($sql->("SELECT message FROM queen.pop('wide', 'g', auto_ack => true)"), '3', 'a recent message is delivered by the first pop');
is($ring->('wide', 'reseeds'), '0', '… before the walk');

$node->stop;
check_log($node);
done_testing();
