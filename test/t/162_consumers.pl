# pg_stat_queen_consumers, and the columns that say what a queue's jobs and consumers are doing.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(cleanup collector));    # the test runs them by hand

my $node = with_clock(sub { new_node('consumers', settings => "queen.state_consumers = 16\nqueen.timers = off\n" . clock_settings()) });
my $sql = sub { return $node->safe_psql('postgres', $_[0], extra_params => [ defined $_[1] ? ('-U', $_[1]) : () ]) };

sub rows
{
	my ($queue) = @_;

	return qq{(SELECT coalesce(string_agg(concat_ws(' ', consumer_group, application_name, state, held), ', ' ORDER BY application_name, state), '')
		FROM queen.pg_stat_queen_consumers WHERE queue = '$queue')};
}
sub shows { is($sql->('SELECT ' . rows($_[0])), $_[1], $_[2]) }
sub will_show { wait_for_sql($node, 'SELECT ' . rows($_[0]) . " = '$_[1]'", $_[2]); pass($_[2]) }

sub worker
{
	my ($name) = @_;
	my $session = background($node);

	$session->query_safe("SET application_name = '$name'");
	return $session;
}

sub signal { $sql->("SELECT pg_$_[0]_backend(pid) FROM pg_stat_activity WHERE application_name = '$_[1]'") }
sub start { $_[0]->query_until(qr/started/, "\\echo started\n$_[1];\n") }
sub consumers { return $sql->("SELECT DISTINCT consumers FROM queen.pg_stat_queen_queues WHERE queue = '$_[0]'") }
sub status { return $sql->(q{SELECT string_agg(state || ': ' || detail, ' ') FROM queen.status() WHERE item = 'consumers'}) }

# a message that is delivered again comes alone, so keep those away
$sql->(q{SELECT queen.create_queue('jobs', kind => 'work', options => '{"retry_delay": "1 h"}'), queen.create_queue('log', options => '{"retry_delay": "1 h"}')});
$sql->(q{SELECT queen.enqueue('jobs', to_jsonb(i)), queen.push('log', to_jsonb(i), partition => 'p' || i % 8) FROM generate_series(1, 40) i});
my $one = worker('one');

# ---- what a session holds, in both kinds of queues

foreach my $kind (
	[ 'jobs', '', q{SELECT array_agg(message_id), array_agg(receipt) FROM queen.dequeue('jobs', 2, '1 h')}, 'complete_batch' ],
	[ 'log', 'g ', q{SELECT array_agg(DISTINCT lease) FROM queen.pop('log', 'g', 2, lease_time => '1 h')}, 'ack_all' ])
{
	my ($queue, $group, $take, $complete) = @$kind;

	$one->query_safe("BEGIN; $take; SAVEPOINT s; $take");
	shows($queue, "${group}one working 4", "$queue: an open transaction holds what it has taken");
	is($one->query_safe('SELECT ' . rows($queue)), "${group}one working 4", '... also in its own eyes');
	$one->query_safe('ROLLBACK TO s');
	shows($queue, "${group}one working 2", '... but not what a savepoint has given back');
	$one->query_safe('ROLLBACK');
	shows($queue, "${group}one idle 0", '... and nothing after a rollback');

	my @tokens = split /\|/, $one->query_safe($take);
	shows($queue, "${group}one working 2", 'a committed take is held');
	$sql->("SELECT queen.$complete(" . join(', ', map { "'$_'" } @tokens) . ')');
	shows($queue, "${group}one idle 0", '... until another connection completes it');

	my $doomed = worker('doomed');
	$doomed->query_safe($take);
	$one->query_safe($take);
	shows($queue, "${group}doomed working 2, ${group}one working 2", 'each session holds its own');
	signal('terminate', 'doomed');
	will_show($queue, "${group}one working 2, ${group}disconnected 2", 'what a killed worker held is shown without a session');
	$doomed->{run}->kill_kill;
}
is($sql->(q{SELECT DISTINCT taken, role = current_user, first_call < last_take, state_since <= last_take FROM queen.pg_stat_queen_consumers WHERE pid IS NOT NULL}),
	'8|t|t|t', 'takes are counted and dated');
$sql->(q{SELECT queen.subscribe('log', 'auto')});
$one->query_safe(q{BEGIN; SELECT FROM queen.pop('log', 'auto', 3, auto_ack => true)});
is($sql->(q{SELECT state, held FROM queen.pg_stat_queen_consumers WHERE consumer_group = 'auto'}), 'working|3', 'a transaction holds messages without a lease');
$one->query_safe(q{COMMIT; SELECT queen.unsubscribe('log', 'auto')});

$sql->(q{SELECT queen.enqueue('first', '1'), queen.enqueue('second', '1')});
is($sql->(q{SELECT FROM queen.dequeue_any('{first, second}', 2); SELECT string_agg(queue || ' ' || held, ' ' ORDER BY queue)
	FROM queen.pg_stat_queen_consumers WHERE pid = pg_backend_pid()}) =~ s/^\s+//r, 'first 1 second 1', 'one call takes from two queues');
$sql->(q{SELECT queen.drop_queue('first'), queen.drop_queue('second')});

# ---- queues without a consumer

advance_clock(600);
$sql->('SELECT queen.collect()');
is(consumers('jobs') . consumers('log'), '11', 'a worker counts while it works on a long job');
is(status(), '', '... so that nothing is missing');
advance_clock(3600);
$sql->('SELECT queen.collect()');
shows('jobs', 'one idle 0', 'a job whose lease has ended is not held');
shows('log', 'g one idle 0', '... nor are messages of a log');
is(consumers('jobs') . $sql->('SELECT consumers FROM queen.pg_stat_queen_groups'), '00', 'a session that has stopped asking does not count');
like(status(), qr/^missing: .*: 2, such as queue "jobs"/, '... and the status says so');
$sql->(q{SELECT queen.pause('jobs')});
$one->query_safe(q{SELECT queen.dequeue('jobs')});
is(consumers('jobs'), '1', 'asking a paused queue counts');
like(status(), qr/: 1, such as group "g" of queue "log"/, 'the status names a group');

$sql->(q{SELECT queen.enqueue('long', '1')});
$one->query_safe(q{SELECT queen.dequeue_any('{long}', visibility => '1 h')});
advance_clock(600);
$sql->('SELECT queen.collect()');
is(consumers('long'), '1', 'a worker that uses dequeue_any also counts while it works on a long job');
$sql->(q{SELECT queen.drop_queue('long')});

# ---- waiting

$sql->(q{SELECT queen.create_queue('empty', kind => 'work'), queen.create_queue('void'), queen.subscribe('void', 'g')});
foreach my $wait (
	[ 'empty', '', q{SELECT queen.dequeue('empty', wait => '1 d')} ],
	[ 'empty', '', q{CALL queen.wait('empty', timeout => '1 d')} ],
	[ 'void', 'g ', q{SELECT queen.pop('void', 'g', wait => '1 d')} ],
	[ 'void', 'g ', q{DO $$ BEGIN PERFORM queen.pop('void', 'g', wait => '1 d'); EXCEPTION WHEN query_canceled THEN END $$} ],
	[ 'empty', '', q{CALL queen.wait_any('{empty, typo}', timeout => '1 d')} ],
	[ 'typo', '', q{SELECT queen.dequeue('typo', wait => '1 d')} ])
{
	my ($queue, $group, $call) = @$wait;

	start($one, $call);
	will_show($queue, "${group}one waiting 0", $call);
	signal('cancel', 'one');
	will_show($queue, "${group}one idle 0", '... until it is cancelled');
}
$one->query('SELECT 1');
$one->{stderr} = '';
start($one, q{SELECT queen.dequeue('typo', visibility => '1 h', wait => '1 d')});
will_show('typo', 'one waiting 0', 'a consumer waits for a queue to be created');
$sql->(q{SELECT queen.enqueue('typo', '1')});
will_show('typo', 'one working 1', '... and then works');

# ---- rights

$sql->(q{
	CREATE ROLE boss LOGIN; CREATE ROLE stranger LOGIN; CREATE ROLE reader LOGIN; CREATE ROLE monitor LOGIN IN ROLE pg_monitor;
	ALTER ROLE stranger SET queen.tenant = '00000000-0000-0000-0000-000000000001';
	SELECT queen.grant_admin('boss', 'typo'), queen.grant_admin('stranger');
	GRANT USAGE ON SCHEMA queen TO reader; GRANT EXECUTE ON FUNCTION queen.stat_consumers TO reader; GRANT SELECT ON queen.pg_stat_queen_consumers TO reader});
is($sql->('SELECT queue, state FROM queen.pg_stat_queen_consumers', 'boss'), 'typo|working', 'an admin sees the workers of its queues');
is($sql->(q{SELECT count(*) FROM queen.pg_stat_queen_consumers; SELECT count(*) FROM queen.status() WHERE item = 'consumers'}, 'stranger'),
	"0\n0", '... and nothing of another tenant');
is($sql->('SELECT count(*), count(state) FROM queen.pg_stat_queen_consumers', 'monitor'), '5|5', 'pg_monitor sees everything');
is($sql->('SELECT count(application_name), count(state), count(last_call) FROM queen.pg_stat_queen_consumers', 'reader'),
	'5|0|0', 'others see what pg_stat_activity would show them');
$sql->(q{SELECT queen.drop_queue('typo')});
is($sql->(q{SELECT sum(held) FROM queen.pg_stat_queen_consumers}), '0', 'nothing of a dropped queue is held');
$one->quit;

# ---- too little memory: each session has 16 entries, and 16 more are shared

$sql->(q{SELECT queen.create_queue('q' || i, kind => 'work') FROM generate_series(1, 80) i});
wait_for_sql($node, 'SELECT count(*) = 0 FROM queen.pg_stat_queen_consumers', 'the session to end');
my ($greedy, $modest) = (worker('greedy'), worker('modest'));
my $counts = q{SELECT string_agg(application_name || ' ' || n, ' ' ORDER BY 1)
	FROM (SELECT application_name, count(*) AS n FROM queen.pg_stat_queen_consumers WHERE queue <> 'q80' GROUP BY 1 ORDER BY 1) s};
$greedy->query_safe(q{SELECT queen.dequeue('q' || i) FROM generate_series(1, 40) i});
$modest->query_safe(q{SELECT queen.dequeue('q' || i) FROM generate_series(1, 16) i});
$sql->('SELECT queen.collect()');
is($sql->($counts), 'greedy 32 modest 16', 'one session cannot take the room of another');
like(status(), qr/^incomplete: .*: 1\.$/, '... the status says that rows are missing');
is(consumers('q1') . ',' . consumers('q40'), '2,', '... and no queue is said to have no consumer');
advance_clock(600);
$greedy->query_safe(q{SELECT queen.dequeue('q' || i) FROM generate_series(41, 60) i});
is(consumers('q60') . consumers('q1'), '10', 'entries that no longer count make way');
$greedy->quit;
wait_for_sql($node, "SELECT ($counts) = 'modest 16'", 'the session to end');
$modest->query_safe(q{SELECT queen.dequeue('q' || i) FROM generate_series(1, 32) i});
is($sql->($counts), 'modest 32', 'a session that ends frees its entries');

# A session remembers its last 1,024 leases.
advance_clock(600);
$sql->(q{SELECT queen.push('busy', '1', partition => 'slow'), queen.push('busy', '1', partition => 'fast')});
$modest->query_safe(q{SELECT queen.pop('busy', 'g', 1, 'slow', lease_time => '1 h'); SET synchronous_commit = off;
	DO $$ BEGIN FOR i IN 1..1024 LOOP PERFORM queen.release(lease) FROM queen.pop('busy', 'g', 1, 'fast'); COMMIT; END LOOP; END $$});
shows('busy', 'g modest idle 0, g unknown 1', 'a lease that its session has forgotten is still shown');
$modest->quit;

# ---- jobs by state

my $states = q{SELECT ready, scheduled, running, retrying, in_flight, timers, exhausted FROM queen.pg_stat_queen_queues WHERE queue = 'states' AND priority = 'medium'};
$sql->(q{SELECT queen.enqueue('states', '0', delay => '1 d')});
is($sql->("SELECT FROM queen.collect(); $states"), '0|1|0|0|0|1|0', 'a queue that has only delayed jobs appears');
$sql->(q{
	SELECT queen.enqueue('states', '0', headers => '{"queen_max_attempts": 1}');
	SELECT queen.dequeue('states', 1, '1 min');
	SELECT queen.enqueue('states', to_jsonb(i)) FROM generate_series(1, 13) i;
	SELECT queen.postpone(message_id, receipt, '1 d') FROM queen.dequeue('states', 1);
	SELECT queen.retry(message_id, receipt, '1 d') FROM queen.dequeue('states', 3);
	SELECT queen.dequeue('states', 4, '1 h')});
advance_clock(120);
is($sql->("SELECT FROM queen.collect(); $states"), '5|2|4|3|8|1|1', 'scheduled, running and retrying jobs are told apart');
# with so many queues in use, the collector reads the table and not its indexes
$sql->(q{SELECT queen.enqueue('q' || i, '1'), queen.enqueue('q' || i, '1', 'high') FROM generate_series(1, 80) i});
is($sql->("SELECT FROM queen.collect(); $states"), '5|2|4|3|8|1|1', '... also by a scan of the table');

# Every way to end is counted.
$sql->(q{
	SELECT queen.create_queue('ends', kind => 'work', options => '{"on_expiry": "delete"}');
	SELECT queen.enqueue('ends', '1') FROM generate_series(1, 3);
	SELECT queen.complete(message_id, receipt) FROM queen.dequeue('ends', 2);
	SELECT queen.fail(message_id, receipt) FROM queen.dequeue('ends');
	SELECT queen.enqueue('ends', '1');
	SELECT queen.cancel_job('ends', message_id) FROM queen.dequeue('ends', 1, '1 min');
	SELECT queen.cancel_job('ends', queen.enqueue('ends', '1'));
	SELECT queen.cancel_job('ends', queen.enqueue('ends', '1', delay => '1 d'));
	SELECT queen.enqueue('ends', '1', ttl => '1 min');
	SELECT queen.enqueue('ends', '1', dedup_key => 'k');
	SELECT queen.enqueue('ends', '2', dedup_key => 'k', on_duplicate => 'replace')});
advance_clock(120);
$sql->(q{SELECT queen.dequeue('ends', 10, '1 h'); CALL queen.maintain(); SELECT queen.collect()});
is($sql->(q{SELECT added, messages, completed, dead_lettered, discarded, replaced, cancelled, cancelled_early FROM queen.pg_stat_queen_queues WHERE queue = 'ends' AND priority = 'medium'}),
	'8|1|2|1|1|1|3|1', 'what was added is there, or has ended in a way that is counted');

check_log($node);
$node->stop;
done_testing;
