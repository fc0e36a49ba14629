# The cost of work queue calls with a large backlog, in index entries read: exhausted messages, expired messages under a
# long lease, and a purged queue under a held snapshot. Also the memory that a long wait uses.
# The wall clock is stopped, so leases end, and scans begin at the bottom, only when the test advances it.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(cleanup));    # the test runs it by hand

my $node = with_clock(sub { new_node('bounds', settings => "queen.databases = 'none'\nautovacuum = off\n") });
stop_clock('wall');
my $sql = sub { return $node->safe_psql('postgres', $_[0], timeout => $PostgreSQL::Test::Utils::timeout_default) };
my $fill = sub { my ($queue, $n) = @_; $sql->("SELECT count(*) FROM queen.enqueue_batch('$queue', (SELECT jsonb_agg(i ORDER BY i) FROM generate_series(1, $n) i))") };
my $take = sub { my ($queue, $n, $more) = @_; return $sql->("SELECT coalesce(string_agg(message::text || '/' || attempt, ' ' ORDER BY message), '') FROM queen.dequeue('$queue', $n" . ($more // '') . ')') };
# The index entries that some PL/pgSQL reads. A session reports no statistics within a DO.
my $reads = sub {
	my ($index, $code) = @_;
	my $sum = "sum(pg_stat_get_xact_tuples_returned(indexrelid)) FROM pg_stat_user_indexes WHERE indexrelname ~ '$index'";

	return $sql->("DO \$\$ DECLARE n bigint := $sum; BEGIN $code; PERFORM set_config('test.n', ((SELECT $sum) - n)::text, false); END \$\$; SHOW test.n");
};

# ---- exhausted ----

$sql->(q{SELECT queen.create_queue('lowered', 'work')});
$fill->('lowered', 5000);
$sql->(q{SELECT queen.enqueue('lowered', '"last"')});
$sql->(q{SELECT count(*) FROM queen.dequeue('lowered', 5001, '1 s')});
advance_clock(1.1, 'wall');
$sql->(q{SELECT queen.create_queue('lowered', 'work', '{"max_delivery_attempts": 1}')});
$sql->(q{UPDATE queen.messages SET delivery_attempts = 1});
$sql->('VACUUM queen.messages');
$sql->(q{SELECT queen.enqueue('lowered', '"new"'), queen.enqueue('lowered', '"low"', 'low')});
my $exhausted = q{SELECT count - (SELECT count(*) FROM queen.dead_letters WHERE queue = 'lowered') FROM queen.count_jobs('lowered', 'dead')};
# 100 buried and 1,000 left of those in flight
cmp_ok($reads->('in_flight', q{PERFORM queen.dequeue('lowered')}), '<', 1300, 'a call does not read all that are exhausted');
is($sql->($exhausted), 4901, '… moves some to the dead letters');
is($take->('lowered', 10), '"low"/1', 'neither an index nor a priority waits for what is left in another') or diag($take->('lowered', 10));
is($take->('lowered', 10, ", wait => '1 h'"), '', 'a wait ends after burials, so that they are committed');
is($sql->(q{SELECT sum(n) FROM (SELECT (SELECT count(*) FROM queen.dequeue('lowered', 1, wait => '1 h')) AS n FROM generate_series(1, 3)) s}), 0, 'so in one transaction');
my $calls = 0;
$calls++ while $sql->("SELECT count(*) FROM queen.dequeue('lowered', 1) HAVING count(*) > 0 OR ($exhausted) = 0") eq '' && $calls < 100;
cmp_ok($calls, '<', 60, 'calls get to the end of them');
is($sql->(q{SELECT count(*) FROM queen.search_dead('lowered', max_rows => 10000)}), 5001, 'all are dead');

# ---- in a transaction that has buried ----

$fill->('buried', 2);
$sql->(q{SELECT queen.create_queue('buried', 'work', '{"max_delivery_attempts": 1}')});
$sql->(q{BEGIN; SELECT count(*) FROM queen.dequeue('buried', 1); ROLLBACK});
is($sql->(q{BEGIN; SELECT count(*) FROM queen.dequeue('buried'); SELECT count(*) FROM queen.dequeue('buried', wait => '1 h'); COMMIT}), "0\n0", 'a call that has buried gives nothing, and its transaction does not wait for what it cannot take');

# ---- a row that was locked by SQL is found by a scan from the bottom, whatever is ready otherwise ----

my $lock = background($node);
$sql->(q{SELECT queen.create_queue('bottom', 'work', '{"retry_delay": 0}'); SELECT queen.enqueue('bottom', '"locked"')});
$lock->query_safe(q{BEGIN; SELECT FROM queen.messages m WHERE m.message = '"locked"' FOR UPDATE});
is($take->('bottom', 1), '', 'somebody is at it');
$lock->query_safe('COMMIT');
$sql->(q{SELECT queen.enqueue('bottom', '"again"'), queen.enqueue('bottom', '"again"')});
$sql->(q{SELECT queen.retry(message_id, receipt) FROM queen.dequeue('bottom', 2) d WHERE message = '"again"'}) for 1 .. 1;
advance_clock(5.2, 'wall');
is($take->('bottom', 1), '"again"/2', 'what comes again fills a call');
is($take->('bottom', 1), '"again"/2', 'and the next one');
is($take->('bottom', 1), '"locked"/1', '… which did not use up the turn of the other index');
$lock->quit;

# ---- what has expired under a long lease ----

my $holder = background($node);
$holder->set_query_timer_restart;
$sql->(q{SELECT count(queen.enqueue('ttl', '0', ttl => '1 s')) FROM generate_series(1, 2); SELECT count(*) FROM queen.dequeue('ttl', 1, '1 h')});
advance_clock(0.01, 'wall');
$sql->(q{SELECT count(queen.enqueue('ttl', '1', ttl => '1 s')) FROM generate_series(1, 3000)});
$holder->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
advance_clock(1.1, 'wall');
$sql->('CALL queen.maintain()');
is($sql->(q{SELECT count(*) FROM queen.messages WHERE expires_at < now()}), 1, 'one is under a lease');
# a pass of several steps leaves the mark where its first one ended
$sql->('CALL queen.maintain()');
cmp_ok($reads->('expires_at', 'CALL queen.maintain()'), '<', 100, 'the cleaner does not begin at it again and again');
$holder->query_safe('COMMIT');

# ---- a purged queue, with a snapshot held since ----

$fill->('purged', 10000) for 1 .. 2;
$sql->(q{SELECT count(*) FROM queen.dequeue('purged', 5000)});
$sql->(q{SELECT queen.purge_queue('purged')});
$holder->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
my $read = $reads->('ready|in_flight', q{
	DECLARE pass record := (0::bigint, 0::bigint);
	BEGIN
		FOR i IN 1 .. 1000 LOOP
			SELECT * INTO pass FROM queen_test_dropped_step(coalesce((SELECT min(dropped_id) FROM queen.log_dropped), 0), 0);
			COMMIT;
			EXIT WHEN NOT EXISTS (SELECT FROM queen.log_dropped);
		END LOOP;
	END});
is($sql->(q{SELECT count(*) FROM queen.log_dropped}), 0, 'it is cleaned');
is($sql->(q{SELECT count(*) FROM queen.messages m WHERE NOT EXISTS (SELECT FROM queen.queues q WHERE q.log_id = m.log_id)}), 0, '… whole');
cmp_ok($read, '<', 60000, 'each step begins where the last one ended');
$holder->query_safe('COMMIT');
$holder->quit;

# ---- memory of a wait ----

$sql->(q{SELECT queen.create_queue('long', 'work')});
my $waiter = background($node);
$waiter->set_query_timer_restart;
my $pid = $waiter->query_safe(q{SET queen.hotlist_trace = 'long'; SELECT pg_backend_pid()});
$waiter->query_until(qr/go/, "\\echo go\nSELECT count(*) FROM queen.dequeue('long', wait => '1 h') \\;\n SELECT 'end';\n");
wait_for_sql($node, "SELECT wait_event_type = 'Extension' FROM pg_stat_activity WHERE pid = $pid", 'the waiter');
my $size = sub {
	my $from = -s $node->logfile;

	$sql->("SELECT pg_log_backend_memory_contexts($pid)");
	return wait_until(sub {
		# the server's caches double now and then
		my ($cache, $all) = slurp_file($node->logfile, $from) =~ /CacheMemoryContext: (\d+) total.*Grand total: (\d+) bytes/s;
		return defined $all && $all - $cache;
	}, 'sizes in the log');
};
# Make the waiter look so many times.
my $churn = sub {
	my ($looks) = @_;
	my $from = -s $node->logfile;

	wait_until(sub {
		$sql->("SELECT queen.pause('long'); SELECT queen.resume('long'); SELECT pg_sleep(0.004);" x 20);
		return (() = slurp_file($node->logfile, $from) =~ /woke a waiting consumer/g) >= $looks;
	}, "$looks looks");
};
resume_clock();
$churn->(20);
my $before = $size->();
$churn->(150);
cmp_ok($size->() - $before, '<', 200_000, 'looks leave nothing in memory') or diag("from $before");
$sql->(q{SELECT queen.enqueue('long', '1')});
$waiter->query_until(qr/end/, '');
$waiter->quit;

check_log($node);
$node->stop;
done_testing();
