# Tenant A uses all it can of what tenants share: B is still served, and the DBA sees who it is. Nothing is timed: the order of events is compared.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(collector));    # the test runs it by hand

my $node = new_node('shares',
	settings => "queen.timers = off\nqueen.timer_batch = 20\nqueen.hotlist_size = 1MB\nqueen.state_queues = 64\nqueen.state_groups = 64\nautovacuum = off\n"
	  . "queen.hotlist_reseed_interval = 0\nqueen.wait_poll_interval = 1h\n");
my %tenant = (ta => 'aaaaaaaa-aaaa-4aaa-aaaa-aaaaaaaaaaaa', tb => 'bbbbbbbb-bbbb-4bbb-bbbb-bbbbbbbbbbbb');
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $as = sub { return $node->safe_psql('postgres', $_[1], extra_params => [ '-U', $_[0] ]) };
my $use_of = sub { return $sql->("SELECT queen.collect() \\gset\nSELECT $_[1] FROM queen.pg_stat_queen_tenants WHERE tenant = '$tenant{$_[0]}'") };
$sql->("CREATE ROLE $_ LOGIN; ALTER ROLE $_ SET queen.tenant = '$tenant{$_}'; SELECT queen.grant_admin('$_')") foreach keys %tenant;

# ---- places in the statistics ----

my $create_queues = q{
	DO $$ BEGIN
		FOR i IN 1 .. 300 LOOP
			PERFORM queen.push('q' || i, '1');
			COMMIT;
		END LOOP;
	END $$};
$sql->('ALTER ROLE ta SET queen.max_queues = 10');
$node->psql('postgres', $create_queues, extra_params => [ '-U', 'ta' ]);
$as->('tb', "SELECT queen.push('q', '1')");
is($use_of->('ta', 'queues'), 10, 'A has the queues that it may have');
is($use_of->('tb', 'queues'), 1, "B's queue is in the statistics");
is($sql->('SELECT evicted FROM queen.pg_stat_queen_events'), 0, 'no counts were given up');
$sql->('ALTER ROLE ta RESET queen.max_queues');

# ---- partition ids ----

my $last_id = 'SELECT last_value FROM queen.partition_ids';
my $ids_before = $sql->($last_id);
my $limit = 'SET queen.max_new_partitions = 3';
$sql->("ALTER ROLE $_ $limit") foreach keys %tenant;
my (undef, undef, $refusals) = $node->psql('postgres', join('', map { "SELECT queen.push('q1', '1', 'new $_');\n" } 1 .. 10, 1),
	extra_params => [ '-U', 'ta' ], on_error_stop => 0);
is(scalar(() = $refusals =~ /The maximum for tenant $tenant{ta} is 3/g), 7, 'A creates three partitions, and can still push to them');
is($sql->($last_id) - $ids_before, 3, 'a refusal uses no id');
is($node->psql('postgres', "SELECT queen.push('q', '1', 'new')", extra_params => [ '-U', 'tb' ]), 0, 'B has a count of its own');
$as->('ta', "SELECT queen.schedule('q1', 'k', '1', now(), partition => 'new 11')");
$as->('tb', "SELECT queen.schedule('q', 'k', '1', now())");
is($sql->("$limit; SELECT queen.fire_timers(); SELECT attempts > 0 FROM queen.log_timers"), "1\nt", "A's timer for a new partition fails, and B's is delivered");
$as->('ta', "SELECT queen.cancel('q1', 'k')");
$sql->("ALTER ROLE $_ RESET queen.max_new_partitions") foreach keys %tenant;

# ---- the hot-list ----

my $candidates = $sql->('SELECT candidates FROM queen.pg_stat_queen_hotlist_pool');
my $backlog = sub {
	my ($role, $groups, $partitions) = @_;
	$as->($role, qq{
		SELECT queen.subscribe('wide', 'g' || g) FROM generate_series(1, $groups) g;
		SELECT queen.pop('wide', 'g' || g) FROM generate_series(1, $groups) g;
		SELECT count(queen.push('wide', '1', 'p' || p)) FROM generate_series(1, $partitions) p});
};
$backlog->('ta', 12, int($candidates / 8));
cmp_ok($sql->('SELECT refused_candidates FROM queen.pg_stat_queen_hotlist_pool'), '>', 0, "A's groups want more than the hot-list has");
cmp_ok($use_of->('ta', 'hotlist_partitions'), '>', $candidates * 0.8, 'and the DBA sees that');
$backlog->('tb', 1, 20);
is($use_of->('tb', 'hotlist_partitions'), 20, "all of B's partitions have a place");
$as->('tb', "SELECT queen.pop('wide', 'g1')");
cmp_ok($sql->("SELECT takes FROM queen.pg_stat_queen_hotlist WHERE tenant = '$tenant{tb}'"), '>', 0, 'and its pops are served from there');

# ---- waiting: each connection has a place of its own ----

my $wait = sub {
	my $session = background($node, extra_params => [ '-U', $_[0] ]);
	$session->query_safe("SELECT queen.subscribe('idle', 'default')");
	$session->query_until(qr/waiting/, "\\echo waiting\nCALL queen.wait('idle', timeout => '1 h');\n");
	return $session;
};
my @waiters = map { $wait->($_) } qw(ta ta tb);
wait_for_sql($node, "SELECT array_agg(waiting ORDER BY tenant) = '{2,1}' FROM queen.pg_stat_queen_tenants", 'the DBA sees who waits');
# a consumer that is still looking could find the message without a wake-up
wait_for_sql($node, "SELECT count(*) = 3 FROM pg_stat_activity WHERE query LIKE 'CALL queen.wait%' AND wait_event_type = 'Extension'", 'all to sleep');
$as->('tb', "SELECT queen.push('idle', '1')");
(pop @waiters)->quit;
is($sql->("SELECT array_agg(wakes > 0 ORDER BY tenant) FROM queen.pg_stat_queen_hotlist WHERE queue = 'idle'"), '{f,t}', "B's wake-up goes to B, although A has waited longer");
$as->('ta', "SELECT queen.push('idle', '1', p) FROM unnest('{p,q}'::text[]) p");
$_->quit foreach @waiters;

# ---- timers ----

$as->('ta', q{
	SELECT queen.create_queue('t' || q) FROM generate_series(1, 200) q;
	SELECT count(*) FROM generate_series(1, 200) q, generate_series(1, 2) k, queen.schedule('t' || q, 'k' || k, '1', now() - interval '1 h')});
$as->('tb', "SELECT count(*) FROM generate_series(1, 100) k, queen.schedule('q', 'k' || k, '1', now())");
is($sql->('SELECT queen.fire_timers(160)'), 160, 'eight batches of timers');
my $fired = $sql->("SELECT 100 - count(*) FROM queen.log_timers WHERE tenant = '$tenant{tb}'");
cmp_ok(abs($fired - 80), '<=', 20, "half are B's, although A has 200 queues with older ones");
is($sql->("SELECT count(DISTINCT queue) FROM queen.log_timers WHERE tenant = '$tenant{ta}'"), 200, "A's queues take turns within its share");
is($sql->('SELECT queen.fire_timers()'), 340, 'none is left behind');

# the step that finds a queue locked plans the next try, also when nothing else is pending
my $holder = background($node);
$sql->("SELECT queen.create_queue('locked')");
$holder->query_safe("BEGIN; SELECT queen.drop_queue('locked')");
$sql->("SELECT queen.schedule('locked', 'k', '1', now())");
$sql->('ALTER SYSTEM SET queen.timers = on; SELECT pg_reload_conf()');
$node->wait_for_log(qr/timers of queue "locked" are waiting for a lock/);
# next_run is infinity or past until the step has ended
my $next_try = wait_until(sub {
	$sql->(q{SELECT next_run < clock_timestamp() + interval '30 s' FROM queen.pg_stat_queen_workers
		WHERE task = 'timers' AND isfinite(next_run) AND next_run > clock_timestamp()});
}, 'the end of the step');
is($next_try, 't', 'a locked queue does not wait for the idle interval');
$holder->quit;

# ---- clean-up ----

$as->($_, q{SELECT queen.create_queue(q, options => '{"dead_retention": "1 h"}') FROM unnest('{dropped,expired}'::text[]) q}) foreach qw(ta tb);
$sql->(qq{
	INSERT INTO queen.dead_letters (dead_id, tenant, queue_id, queue, kind, message_id, message, attempts, enqueued_at, dead_at)
	SELECT nextval('queen.dead_ids'), tenant, queue_id, name, 'log', gen_random_uuid(), '1', 1, 'yesterday', 'yesterday'
	FROM queen.queues, generate_series(1, CASE tenant WHEN '$tenant{ta}' THEN 5001 ELSE 1 END)
	WHERE name = 'expired' OR (name = 'dropped' AND tenant = '$tenant{ta}');
	CREATE TABLE deleted (n serial, tenant uuid, queue text);
	CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.deleted VALUES (DEFAULT, OLD.tenant, OLD.queue); RETURN NULL; END';
	CREATE TRIGGER note AFTER DELETE ON queen.dead_letters FOR EACH ROW WHEN (OLD.dead_id % 100 = 0 OR OLD.tenant = '$tenant{tb}') EXECUTE FUNCTION note()});
$as->('ta', "SELECT queen.drop_queue('dropped')");
$as->($_, q{SELECT queen.configure('wide', '{"retention": "1 h"}')}) foreach qw(ta tb);
$sql->("UPDATE queen.log_segments SET created_at = created_at - interval '2 h'");
$sql->('ALTER SYSTEM SET queen.maintain_interval = 1; SELECT pg_reload_conf()');
wait_for_sql($node, 'SELECT count(*) = 0 FROM queen.dead_letters', 'the clean-up');
foreach my $queue ('dropped', 'expired')
{
	is($sql->("SELECT max(n) FILTER (WHERE tenant = '$tenant{tb}') < max(n) FILTER (WHERE tenant = '$tenant{ta}' AND queue = '$queue') FROM deleted"),
		't', "B's dead letter does not wait for all $queue ones of A");
}

# retention writes a partition's new start in the transaction that deletes
my $starts = "FROM queen.log_starts s JOIN queen.log_partitions USING (partition_id) JOIN queen.queues q USING (log_id) WHERE q.name = 'wide'";
wait_for_sql($node, "SELECT count(*) = 20 $starts AND tenant = '$tenant{tb}'", 'retention');
cmp_ok($sql->("SELECT count(*) $starts AND age(s.xmin) >= (SELECT min(age(s.xmin)) $starts AND tenant = '$tenant{tb}')"),
	'<', 100, "B's 20 partitions take turns with A's many older ones");

check_log($node);
$node->stop;
done_testing;
