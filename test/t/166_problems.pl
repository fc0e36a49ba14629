# queen.list_problems() and the pages of statistics, with clocks that only the test moves.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(sleep));    # a keeper that starts would collect
$KeptSession::enabled = 0;    # a session counts as a consumer until it ends
turn_off(qw(cleanup collector));    # the test runs them by hand

# The keeper collects once, and then leaves it to the test.
my $node = with_clock(sub {
	new_node('problems', streaming => 1, settings => clock_settings() . "autovacuum = off\nqueen.hotlist_size = 1MB\nqueen.state_queues = 1024\n"
		  . "queen.collect_interval = '1 d'\nqueen.maintain_interval = '1 d'\n");
});
my $sql = sub { return $node->safe_psql('postgres', $_[0], extra_params => [ defined $_[1] ? ('-U', $_[1]) : () ]) };
my $other = '00000000-0000-0000-0000-000000000001';
my $listing = q{SELECT string_agg(concat_ws(' ', severity, code, queue, consumer_group), ', ') FROM queen.list_problems};

sub problems { return $sql->("$listing(" . ($_[0] // '') . ')', $_[1]) }
sub collected { $sql->(($_[0] // '') . '; SELECT queen.collect()'); return problems() }
sub text_of { return $sql->("SELECT concat_ws(' | ', message, detail, hint) FROM queen.list_problems() WHERE code = '$_[0]'", $_[1]) }
sub error_of { return ($node->psql('postgres', "\\set VERBOSITY sqlstate\n$_[0]"))[2] =~ s/.*ERROR:\s+//sr }
sub set { $sql->("ALTER SYSTEM SET $_[0]; SELECT pg_reload_conf()") }
sub becomes { my ($wanted, $what) = @_; wait_until(sub { problems() eq $wanted }, $what); pass($what) }

sub minutes_pass
{
	$sql->('SELECT queen.collect()');
	advance_clock(60 * $_[0]);
}

sub start_over
{
	$sql->('SELECT queen.drop_queue(queue) FROM queen.describe_queues()');
	wait_for_sql($node, 'SELECT count(*) = 0 FROM queen.pg_stat_queen_consumers', 'the sessions to end');
	is(collected(), '', '... and nothing is left after a drop');
}

wait_for_sql($node, q{SELECT count(*) = 3 FROM queen.status() WHERE state IN ('running', 'collected') AND item <> 'launcher'}, 'the workers');
stop_clock();
my $worker = background($node);

sub new_worker
{
	$worker->quit;
	$worker = background($node);
}

# ---- backlogs

$sql->(q{
	SELECT queen.enqueue_batch('jobs', '[1, 2, 3]');
	SELECT queen.push('log', '1'), queen.push('unread', '1');
	SELECT queen.create_queue('slow', 'log', '{"delayed_processing": "1 d"}'), queen.push('slow', '1'), queen.subscribe('slow', 'g');
	SELECT queen.enqueue('later', '1', delay => '1 d'), queen.subscribe('log', 'typo')});
is(collected(), '', 'new messages are no problem');
minutes_pass(2);
is(collected(), 'critical no_consumer jobs, warning unused_group log typo', 'waiting messages need a consumer, unless they are delayed or have no group');
$worker->query_safe(q{SELECT queen.dequeue_any('{jbos}')});
is( text_of('no_consumer'),
	'Queue "jobs" has no consumer | 3 jobs are waiting, the oldest for 2 minutes. A consumer asks for queue "jbos", which does not exist.'
	  . ' | Start its workers, and check that they ask for this name.',
	'a problem says what, why, and what to do');
is(problems(q{'log'}) . $sql->('SELECT code, total FROM queen.list_problems(max_rows => 1)'), 'warning unused_group log typono_consumer|2',
	'the list can be narrowed');
$sql->(q{SELECT queen.pause('jobs'), queen.unsubscribe('log', 'typo')});
is(problems(), '', 'a pause or an unsubscription counts before the next collection');
is(collected(), 'notice paused jobs', 'a paused backlog is a notice');
$sql->(q{SELECT queen.resume('jobs')});
is(problems(), '', '... until it is resumed');

$sql->(q{SELECT queen.complete(message_id, receipt) FROM queen.dequeue('jobs')});
wait_for_sql($node, q{SELECT consumers = 0 FROM queen.list_queue_stats('jobs')}, 'the session to end');
is(collected(), '', 'a worker that connects for each call is a consumer');
$worker->query_safe(q{SELECT queen.dequeue('jobs', visibility => '6 h')});
minutes_pass(9);
is(collected(), 'warning old_backlog jobs', 'a backlog grows old');
minutes_pass(7);
is(collected(), 'critical stalled jobs', 'nothing is completed');
is(collected(q{SELECT queen.configure('jobs', '{"max_in_flight": 1}'); SELECT queen.dequeue('jobs')}), 'warning at_limit jobs', 'a limit explains it');
is($sql->(q{SELECT at_limit, in_flight FROM queen.list_limit_stats('jobs')}), 'max_in_flight|1', '... and is shown');
is(collected(q{SELECT queen.configure('jobs', '{"max_in_flight": null}'); SELECT queen.complete(message_id, receipt) FROM queen.dequeue('jobs')}),
	'', 'all of it ends with the backlog');

$worker->query_safe(q{
	SELECT queen.create_queue('keys', 'work', '{"max_in_flight_per_key": 1}');
	SELECT queen.enqueue('keys', '1', key => k) FROM unnest('{a, a, b, b}'::text[]) k;
	SELECT queen.dequeue('keys', 4, '6 h');
	SELECT queen.enqueue('again', '1');
	SELECT queen.retry(message_id, receipt, '11 min') FROM queen.dequeue('again')});
minutes_pass(2);
is(collected(), 'notice at_limit keys', 'keys at a limit');
is($sql->(q{SELECT count(*), count(key) FROM queen.list_limit_stats('keys', 2)}), '2|1', '... come after their queue, up to max_rows');
$sql->(q{SELECT queen.drop_queue('keys')});
minutes_pass(10);
$worker->query_safe(q{SELECT queen.pause('again'); SELECT queen.dequeue('again'); SELECT queen.resume('again')});
is(collected(), '', 'an old job that has just come back for a retry is no old backlog');
is(collected(), 'warning old_backlog again', '... unless the next collection finds it too');
new_worker();
start_over();

# ---- failures

$sql->(q{SELECT queen.push('log', '1', p) FROM unnest('{a, a, b}'::text[]) p; SELECT queen.nack(lease) FROM queen.pop('log', 'g', partition => 'b')});
is(collected(), '', 'a short retry is no problem');
is(collected(q{SELECT queen.nack(lease, delay => '1 h', error => 'no') FROM queen.pop('log', 'g', partition => 'a')}),
	'warning blocked_partitions log g', 'a long one blocks its partition');
is($sql->(q{SELECT partition, reason, error FROM queen.list_blocked('log', 1)}), 'a|retry delay|no', '... which is listed');
is(collected(q{SELECT queen.skip('log', 'g', 'a', 0)}), 'warning new_dead_letters log', 'a skip leaves a dead letter');
is(collected(q{SELECT queen.delete_dead('log', before => 'infinity')}), '', '... until it is deleted');
start_over();

$sql->(q{SELECT queen.enqueue('jobs', '1') FROM generate_series(1, 1101); SELECT queen.fail(message_id, receipt) FROM queen.dequeue('jobs', 1000)});
$worker->query_safe(q{SELECT queen.dequeue('jobs', 101, '1 s')});
advance_clock(2);
is(collected(), 'warning new_dead_letters jobs', 'lapsed jobs may be taken again in a moment');
is(collected(), 'warning lapsed_messages jobs, warning new_dead_letters jobs', '... but these are not');
$worker->query_safe(q{BEGIN; SELECT queen.complete(message_id, receipt) FROM queen.dequeue('jobs', 101)});
advance_clock(16 * 60);
like(collected(), qr/warning open_transaction jobs/, 'a transaction that does not end');
$worker->query_safe('COMMIT');
advance_clock(31);    # their timeouts were failures
is(collected(), 'warning many_dead_letters jobs', 'dead letters cease to be new');
like(text_of('many_dead_letters'), qr/has 1,000 dead letters/, '... and are counted');
$sql->(q{SELECT queen.drop_queue('jobs'), queen.enqueue('brief', '1', ttl => '1 min')});
advance_clock(120);
is(collected('CALL queen.maintain()'), 'warning expired_jobs brief', 'a job expires');
minutes_pass(16);
is(collected(), '', '... and that is forgotten');

set('queen.timers = off');
becomes('notice timers_off', 'timers are switched off');
$sql->(q{SELECT queen.schedule('brief', 't', '1', deliver_at => now() - interval '1 d')});
is(collected(), 'notice timers_off', 'a timer for the past is not late yet');
minutes_pass(2);
is(collected(), 'warning late_timers brief, notice timers_off', '... but now it is');
is( collected(q{ALTER TABLE queen.messages ADD CONSTRAINT never CHECK (false); SET client_min_messages = error; SELECT queen.fire_timers()}),
	'warning failing_timers brief, notice timers_off', 'it cannot be delivered');
is(collected(q{ALTER TABLE queen.messages DROP CONSTRAINT never; SELECT queen.cancel('brief', 't')}), 'notice timers_off', '... and is cancelled');
set('queen.timers = on');
becomes('', 'timers are switched on');
set('queen.maintain_interval = 0');
becomes('notice cleaning_off', 'the clean-up is switched off');
$sql->('ALTER SYSTEM RESET queen.maintain_interval; SELECT pg_reload_conf()');
becomes('', '... and on');
new_worker();
start_over();

# ---- pages of queues

$sql->(q{
	SELECT queen.enqueue_batch('B', '[1, 2, 3, 4]');
	SELECT queen.enqueue('a', '1'), queen.push('ab', '1', 'p'), queen.push('ab', '1', 'q');
	SELECT queen.enqueue('a', '1', 'high'), queen.enqueue('a', '1', delay => '1 d'), queen.subscribe('ab', 'g')});
my $names = sub { return $sql->("SELECT string_agg(queue, ' ') FROM queen.list_queue_stats($_[0])", $_[1]) };
is($sql->('SELECT count(*), count(ready), sum(consumers) FROM queen.list_queue_stats()'), '3|0|0', 'a new queue is listed before it is collected');
minutes_pass(1) foreach 1 .. 2;
$worker->query_safe(q{SELECT queen.fail(message_id, receipt) FROM queen.dequeue('a'); SELECT queen.dequeue('a', 1, '1 h'), queen.pop('ab', 'g', lease_time => '1 h')});
$sql->(q{SELECT queen.push('ab', '1', 'q') FROM generate_series(1, 120); SELECT queen.collect()});
is( $sql->(q{SELECT queue, consumers, ready, in_flight, scheduled, running, dead, partitions, consumer_groups, round(added_rate) FROM queen.list_queue_stats()}),
	"B|0|4|0|0|0|0|||0\na|1|0|1|1|1|1|||0\nab|1|121|1|0||0|2|1|1", 'each queue has one row');
is( $sql->(q{SELECT queues, unattended, consumers, ready, in_flight, scheduled, running, dead, round(oldest_ready_age), round(added_rate) FROM queen.sum_queue_stats()}),
	'3|1|1|125|2|1|1|1|120|1', 'the totals count a session once');
is( join(', ', map { $names->($_) } q{order_by => 'backlog'}, q{order_by => 'dead', max_rows => 1}, q{order_by => 'rate', max_rows => 1}, q{search => 'b'},
		q{search => 'A', order_by => 'age'}, q{unattended => true}, q{unattended => true, order_by => 'age'}, q{'none'}),
	'ab B a, a, ab, B ab, ab a, B, B, ', 'queues are ranked and selected');
foreach my $order (qw(name backlog age rate dead))
{
	my $after = "(SELECT resume_after FROM queen.list_queue_stats(order_by => '$order', max_rows => 1))";

	is($names->("order_by => '$order', after => $after"), $names->("order_by => '$order'") =~ s/^\S+ //r, "the next page by $order");
}
is( $sql->(q{SELECT queue, state, held FROM unnest('{a, ab, B}'::text[]) q, queen.stat_consumers(q); SELECT count(*) FROM queen.stat_group_states('a');
		SELECT consumer_group, ready, consumers FROM queen.stat_group_states('ab')}),
	"a|working|1\nab|working|1\n0\ng|121|1", 'the workers and groups of one queue');
minutes_pass(1) foreach 1 .. 2;
is($sql->('SELECT queen.collect(); SELECT added_rate FROM queen.sum_queue_stats()') =~ s/.*\n//r, '0', 'rates fall to 0');
new_worker();
start_over();

# ---- rights and tenants

$sql->(qq{
	CREATE ROLE boss LOGIN; CREATE ROLE clerk LOGIN; CREATE ROLE app LOGIN; CREATE ROLE monitor LOGIN IN ROLE pg_monitor;
	SELECT queen.grant_admin('boss'), queen.grant_admin('clerk', 'a'), queen.grant_consumer('app');
	SELECT queen.enqueue(q, '1'), queen.pause(q) FROM unnest('{a, b}'::text[]) q;
	ALTER TABLE queen.log_starts ADD note text;
	SET queen.tenant = '$other'; SELECT queen.enqueue('c', '1'), queen.pause('c'); SELECT queen.collect()});
is( join(' / ', map { problems('', $_) =~ s/notice |paused //gr } qw(monitor boss clerk)),
	'altered_tables, a, b, c / altered_tables, a, b / a', 'each role sees its own problems');
is(problems("tenant => '$other'", 'monitor'), 'notice altered_tables, notice paused c', 'pg_monitor may name a tenant');
is( join(', ', map { $names->('', $_), $names->(q{order_by => 'age'}, $_), $sql->('SELECT ready FROM queen.sum_queue_stats()', $_) } qw(monitor boss clerk)),
	'a b, a b, 2, a b, a b, 2, a, a, 1', '... and its own queues');
is(error_of($_->[0]), $_->[1], $_->[0]) foreach (
	(map { [ "SET ROLE clerk; SELECT queen.$_('b')", '42501' ], [ "SET ROLE app; SELECT queen.$_('b')", $_ eq 'list_blocked' ? '' : '42501' ] }
		qw(list_problems list_queue_stats list_blocked list_limit_stats stat_consumers stat_group_states)),
	(map { [ "SET ROLE boss; SELECT queen.$_('c')", '42704' ] } qw(list_problems list_blocked list_limit_stats stat_consumers stat_group_states)),
	[ "SET ROLE boss; SELECT queen.list_problems(tenant => '$other')", '42501' ],
	[ "SET ROLE app; SELECT queen.sum_queue_stats()", '42501' ],
	[ "SELECT queen.list_queue_stats(order_by => 'size')", '22023' ],
	[ "SELECT queen.list_queue_stats(order_by => 'age', after => 'n:a')", '22023' ]);
$sql->("ALTER TABLE queen.log_starts DROP note; SET queen.tenant = '$other'; SELECT queen.drop_queue('c')");
start_over();

# ---- costs

sub pages_read
{
	my $calls = q{
		SELECT FROM queen.list_problems(max_rows => 3) UNION ALL SELECT FROM queen.sum_queue_stats() UNION ALL SELECT FROM queen.throughput()
		UNION ALL SELECT FROM unnest('{name, backlog}'::text[]) o, queen.list_queue_stats(order_by => o, max_rows => 3)
		UNION ALL SELECT FROM unnest('{jobs, log}'::text[]) q, LATERAL (
			SELECT FROM queen.list_problems(q) UNION ALL SELECT FROM queen.describe_queues(q) UNION ALL SELECT FROM queen.throughput(q)
			UNION ALL SELECT FROM queen.stat_group_states(q) UNION ALL SELECT FROM queen.stat_consumers(q)
			UNION ALL SELECT FROM queen.list_blocked(q, 3) UNION ALL SELECT FROM queen.list_limit_stats(q, 3)) parts};

	$sql->('VACUUM; SELECT queen.collect()');
	# the first run fills the session's caches
	return $sql->("$calls; EXPLAIN (ANALYZE, BUFFERS) $calls") =~ /shared hit=(\d+)/ ? $1 : die 'no buffers';
}

sub grow
{
	my ($queues, $each) = @_;

	$worker->query_safe(qq{
		SELECT count(queen.enqueue('jobs', '1', key => (n % 10)::text)), count(queen.push('log', '1', '$each-' || n)) FROM generate_series(1, $each) n;
		SELECT count(queen.enqueue('q' || n, '1')), count(queen.pause('q' || n)) FROM generate_series(1, $queues) n;
		SELECT count(*) FROM queen.dequeue('jobs', 10, '1 h');
		SELECT count(queen.nack(lease, delay => '1 h')) FROM generate_series(1, $each / 2) n, queen.pop('log', 'g', partition => '$each-' || n)});
}

$sql->(q{SELECT queen.create_queue('jobs', 'work', '{"max_in_flight_per_key": 1}')});
grow(10, 10);
my $small = pages_read();
grow(1000, 12000);
$sql->(q{SELECT queen.push_batch('log', '[1, 2]', '12000-77')});
cmp_ok(pages_read(), '<', 2 * $small, 'the pages read about as much with a thousand times the partitions and jobs');
is($sql->(q{SELECT count(*), (array_agg(partition))[1] FROM queen.list_blocked('log')}), '10|12000-77', 'a large log shows its worst blocked partitions');
is($sql->(q{SELECT state, held FROM queen.stat_consumers('log')}), 'working|', '... and its workers without their leases');

# ---- the installation

my $of_database = sub { return $sql->(q{SELECT string_agg(code, ' ') FROM queen.list_problems() WHERE queue IS NULL}) };
$sql->(q{SELECT queen.subscribe('log', 'wide'); SELECT queen.pop('log', 'wide')});
is($of_database->(), 'hotlist_full', 'more partitions have work than the hot-list holds');
$sql->(q{SELECT queen.drop_queue('log'); CALL queen.maintain()});
is($of_database->(), '', '... and then no longer');
$sql->(q{SELECT count(queen.create_queue('more' || n)) FROM generate_series(1, 30) n; SELECT queen.collect()});
is($of_database->(), 'incomplete_statistics', 'more queues than there is room for');
new_worker();
start_over();

$worker->query_safe(q{SET application_name = 'report'; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1});
$sql->('SELECT queen_test_use_xids(1000000); SELECT pg_current_xact_id()');
is(problems(), 'warning held_snapshot', 'a snapshot is held for a million transactions');
is(join('|', map { text_of('held_snapshot', $_) =~ /held by backend \d+ 'report'/ ? 1 : 0 } qw(monitor boss)), '1|0', '... by a session that only monitors learn');
$worker->query_safe('COMMIT');
is(problems(), '', '... and released');

set(q{queen.databases = 'template0'});
wait_until(sub { problems() =~ /^critical worker_absent/ }, 'the workers to leave');
pass('the background workers are absent');
$sql->('SELECT queen.collect()');
advance_clock(3 * 86400);
is(problems(), 'critical worker_absent, warning stale_statistics', 'the state grows old');
is(problems('', 'clerk'), 'warning stale_statistics', '... which concerns the admin of one queue too');
resume_clock();
$sql->('ALTER SYSTEM RESET queen.databases; SELECT pg_reload_conf()');
becomes('', 'the workers return');
$worker->quit;

# ---- other servers

$sql->(q{SELECT queen.enqueue('jobs', '1'), queen.pause('jobs')});
$node->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'base', has_streaming => 1);
with_clock(sub { $standby->start });
my $look = qq{$listing(); SELECT queen.collect() IS NULL; $listing(); SELECT ready, consumers, added_rate FROM queen.sum_queue_stats()};
is($standby->safe_psql('postgres', $look), "notice standby\nf\nnotice standby, notice paused jobs\n1||", 'a standby knows what queen.collect() finds');
$standby->stop;

check_log($node);
$node->append_conf('postgresql.conf', q{shared_preload_libraries = ''});
with_clock(sub { $node->stop; $node->start });
is($sql->($look), "warning not_preloaded\nf\nwarning not_preloaded, notice paused jobs\n1||", 'so does a server that does not preload queen');
$node->stop;
done_testing;
