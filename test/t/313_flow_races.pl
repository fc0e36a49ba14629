# Flows against open transactions, held snapshots and a user's trigger; who is woken, and how.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Flows;
use List::Util qw(min);
use Queen;
use Test::More;

# a wakeup that is lost makes the test hang
my $node = new_node('flow_races', settings => "queen.wait_poll_interval = 1h\nautovacuum = off\nclient_min_messages = warning\n");
my ($main, $other) = map { background($node) } 1, 2;
my $other_pid = $other->query_safe('SELECT pg_backend_pid()');
my $witnesses = 0;

sub sql { return $main->query_safe($_[0]); }
sub await { my ($condition) = @_; return wait_until(sub { sql("SELECT $condition") eq 't' }, $condition); }
sub becomes { return ok(await("state('$_[0]') = '$_[1]'"), $_[2]); }
sub start { return $other->query_until(qr/started\r?\n/, "\\echo started\n$_[0] \\gset\n"); }
sub await_other { return await("$_[0] FROM pg_stat_activity WHERE pid = $other_pid"); }

# By then, the pulse has tried all earlier news.
sub another_flow_goes_on
{
	my $name = 'witness' . ++$witnesses . '_';

	sql("CALL flow('$name', 1); CALL finish('${name}1')");
	return becomes($name, 'ready', "$_[0] delays no other flow");
}

sql(flow_helpers());

# ---- fan-in ----

foreach my $end (qw(COMMIT ROLLBACK))
{
	my $job = "open_$end";
	my $complete = "SELECT queen.complete(id('${job}1'), receipt('${job}1'))";

	sql("CALL flow('$job', 3); CALL take('${job}1')");
	$other->query_safe("BEGIN; $complete");
	sql("CALL finish('${job}2'); CALL finish('${job}3')");
	ok(await("ended = 2 FROM queen.list_steps('$job', id('$job')) WHERE kind = 'needs'"), 'siblings end beside an open transaction');
	is(sql("SELECT state('$job')"), 'waiting', 'whose own end does not count yet');
	$other->query_safe($end);
	sql($complete) if $end eq 'ROLLBACK';
	becomes($job, 'ready', "the parent wakes after its $end, although later news were read before");
}

my %locks = (
	row => q{SELECT FROM queen.messages WHERE message_id = id('row') FOR UPDATE},
	step => q{SELECT FROM queen.job_steps WHERE job_id = id('step') FOR UPDATE},
	link => q{SELECT FROM queen.job_links WHERE job_id = id('link') FOR SHARE},
	cancel_job => q{SELECT queen.cancel_job('cancel_job', id('cancel_job'))},
	run_job => q{SELECT queen.run_job('run_job', id('run_job'))},
	purge_queue => q{SELECT queen.purge_queue('purge_queue')},
	drop_queue => q{SELECT queen.drop_queue('drop_queue')});

foreach my $job (sort keys %locks)
{
	sql("CALL flow('$job', 1)");
	$other->query_safe("BEGIN; $locks{$job}");
	sql("CALL finish('${job}1')");
	another_flow_goes_on("a locked parent ($job)");
	$other->query_safe('ROLLBACK');
	becomes($job, 'ready', 'and its news are kept');
}

sql(q{CALL flow('revived', 2); SELECT queen.cancel_job('revived1', id('revived1'))});
becomes('revived', 'dead', 'a job that has lost a need is dead');
$other->query_safe(q{BEGIN; SELECT queen.run_job('revived', id('revived'))});
sql(q{CALL finish('revived2')});
another_flow_goes_on('its uncommitted retry');
$other->query_safe('COMMIT');
becomes('revived', 'ready', 'it learns of the need that has ended meanwhile');

sql(q{CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'no letters today'; END $$});
foreach my $job (qw(BEFORE AFTER))
{
	sql("CREATE TRIGGER refuse $job INSERT ON queen.dead_letters FOR EACH ROW EXECUTE FUNCTION refuse();
		CALL flow('$job', 1); SELECT queen.cancel_job('${job}1', id('${job}1'))");
	await("count(*) > 0 FROM queen.job_news WHERE job_id = id('$job') AND tries > 0");
	another_flow_goes_on("a trigger that refuses a dead letter ($job)");
	sql('DROP TRIGGER refuse ON queen.dead_letters');
	becomes($job, 'dead', 'the letter is written once the trigger is gone');
}

# ---- cancellations ----

# No consumer meets such a job again, and the cleanup is off.
my %verdicts = (
	wait => q{await('JOB')},
	retry => q{queen.retry(id('JOB'), receipt('JOB'), '1 h')},
	death => q{queen.fail(id('JOB'), receipt('JOB'))});

# queen.cancel_job of the need itself would wait for its death
foreach my $parent (qw(wait_need wait_parent retry_need retry_parent death_parent))
{
	my ($verdict, $target) = split /_/, $parent;
	my $cancelled = $target eq 'parent' ? $parent : "${parent}1";

	sql("CALL flow('$parent', 1); CALL take('${parent}1')");
	$other->query_safe("BEGIN; SELECT $verdicts{$verdict}" =~ s/JOB/${parent}1/gr);
	sql("SELECT queen.cancel_job('$cancelled', id('$cancelled'))");
	another_flow_goes_on('the cancellation of a locked job');
	$other->query_safe('COMMIT');
	ok(await("state('${parent}1') IS NULL"), "cancelling the $target ends a need whose $verdict was uncommitted");
	becomes($parent, 'dead', 'and the parent learns of that') if $target eq 'need';
}

sql(q{CALL flow('unseen', 1); CALL take('unseen1')});
$other->query_safe(q{BEGIN; SELECT queen.cancel_job('unseen1', id('unseen1'))});
is(sql(q{SELECT await('unseen1')}), 'waiting', 'a job begins to wait beside its uncommitted cancellation');
$other->query_safe('COMMIT');
becomes('unseen', 'dead', 'whose commit ends it');

sql(q{CALL flow('fan'); CALL take('fan')});
$other->query_safe(q{BEGIN; INSERT INTO jobs SELECT 'fan1', message_id
	FROM queen.enqueue_children(id('fan'), receipt('fan'), 'approval', '[{"queue": "fan1", "message": 1}]'); SELECT await('fan')});
sql(q{SELECT queen.cancel_job('fan', id('fan'))});
another_flow_goes_on('the cancellation of a job in its first step');
$other->query_safe('COMMIT');
ok(await(q{state('fan1') IS NULL}), 'it reaches the children that the job was adding');

# ---- signals ----

foreach my $end (qw(COMMIT ROLLBACK))
{
	my $job = "signal_$end";

	sql("CALL flow('$job'); CALL take('$job')");
	$other->query_safe("BEGIN; SELECT signal('$job')");
	is(sql("SELECT await('$job', '0')"), 'waiting', 'an uncommitted signal is not seen, and no timeout overtakes it');
	$other->query_safe($end);
	await("state('$job') = 'ready'");
	is(sql("CALL take('$job'); SELECT await('$job', '0'), attempts FROM queen.get_job('$job', id('$job'))"),
		$end eq 'COMMIT' ? 'signalled 1|1' : 'timed_out|1', "its $end decides");

	foreach my $timeout ('0', '1 h')
	{
		my $is_late = $end eq 'COMMIT' && $timeout eq '0';

		$job = "await_${end}_$timeout";
		sql("CALL flow('$job'); CALL take('$job'); BEGIN; SELECT await('$job', '$timeout')");
		start("SELECT signal('$job')");
		await("pg_blocking_pids($other_pid) <> '{}'");
		sql($end);
		is($other->query_safe('\echo :signal'), $is_late ? 'too_late' : 'signalled', "a sender waits for the $end of a wait of $timeout");
		sql("CALL take('$job')") if $end eq 'COMMIT' && !$is_late;
		is(sql("SELECT await('$job')"), $is_late ? 'timed_out' : 'signalled 1', 'and the job agrees');
	}
}

foreach my $level ('REPEATABLE READ', 'SERIALIZABLE')
{
	sql("CALL flow('$level'); CALL take('$level')");
	$other->query_safe("BEGIN ISOLATION LEVEL $level; SELECT 1");
	sql("SELECT await('$level')");
	$other->query_safe("SELECT signal('$level'); COMMIT");
	becomes($level, 'ready', "a sender in $level ends a wait that began after its snapshot");
}

# ---- wakeups ----

my %ends = (
	completed => [ q{SELECT queen.run_job('JOB', id('JOB')); CALL finish('JOB')}, 'completed' ],
	cancelled => [ q{SELECT queen.cancel_job('JOB', id('JOB'))}, 'cancelled' ],
	doomed => [ q{SELECT queen.purge_queue('JOB1')}, 'dead' ],
	purged => [ q{SELECT queen.purge_queue('JOB')}, 'absent' ]);

foreach my $job (sort keys %ends)
{
	my $id = sql(qq{SELECT FROM queen.create_queue('$job', 'work', '{"keep_finished": 3600}'); CALL flow('$job', 1); SELECT id('$job')});

	start("CALL queen.wait_job('$job', '$id', '1 h')");
	await_other(q{wait_event_type = 'Extension'});
	ok(await_other(q{state = 'active' AND backend_xmin IS NULL AND backend_xid IS NULL}
		  . " AND NOT EXISTS (SELECT FROM pg_locks WHERE pid = $other_pid AND locktype = 'relation')"), 'wait_job holds no snapshot or table');
	sql($ends{$job}[0] =~ s/JOB/$job/gr);
	is($other->query_safe('\echo :state'), $ends{$job}[1], "it is woken when its job is $job");
}

sql(q{CALL flow('consumed', 1)});
start(q{SELECT attempt FROM queen.dequeue('consumed', wait => '1 h')});
await_other(q{wait_event_type = 'Extension'});
sql(q{CALL finish('consumed1')});
is($other->query_safe('\echo :attempt'), 1, 'the last need wakes a consumer');

sql(q{CALL flow('by_need', 1); CALL flow('by_signal'); CALL take('by_signal'); SELECT await('by_signal')});
foreach my $case ([ 'by_need', q{CALL finish('by_need1')} ], [ 'by_signal', q{SELECT signal('by_signal')} ])
{
	my ($job, $wake) = @$case;
	my $channel = sql(qq{SELECT queen.notify_channel('$job') FROM queen.configure('$job', '{"notify": true}')});

	another_flow_goes_on('a waiting job');
	$other->query_safe("LISTEN $channel");
	sql($wake);
	ok(wait_until(sub { $other->query_safe('SELECT 1') =~ /notification "$channel"/ }, 'a notification'), "waking notifies ($job)");
}

# ---- a held snapshot ----

# queen.fire_timers() counts the ends of its own transaction, so this session also reads the buffers that the pulse would.
sql(q{
	CREATE FUNCTION end_children() RETURNS void LANGUAGE plpgsql AS $$
	BEGIN
		PERFORM queen.complete(message_id, receipt) FROM queen.dequeue('children', 20, '1 h');
		PERFORM queen.fire_timers();
	END $$;
	CALL flow('wide'); CALL take('wide');
	SELECT count(*) FROM queen.enqueue_children(id('wide'), receipt('wide'), 'approval',
		(SELECT jsonb_agg(jsonb_build_object('queue', 'children', 'message', n)) FROM generate_series(1, 4000) n));
	SELECT await('wide')});
$other->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');

my @buffers;

foreach (1 .. 200)
{
	my ($hit, $read) = sql('EXPLAIN (ANALYZE, BUFFERS) SELECT end_children()') =~ /shared hit=(\d+)(?: read=(\d+))?/;

	push @buffers, ($hit + ($read // 0)) / 20;
}

# the least of each stretch, because the marks of scans advance only when the pulse has had a turn
my ($early, $late) = map { min(@buffers[ $_ .. $_ + 49 ]) } 30, 150;

note("buffers for a child: $early, later $late");
cmp_ok($late, '<=', 1.2 * $early, 'the buffers for a child do not grow under a held snapshot');
becomes('wide', 'ready', 'all children were counted');
$other->quit;

is(sql('SELECT * FROM queen.verify()'), '', 'queen.verify() finds nothing');
$main->quit;
check_log($node);

done_testing();
