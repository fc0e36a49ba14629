# Waiting: what wakes who waits, how many wake, what a waiter holds meanwhile, and that a wake is never lost with the one who got it.
# queen.wait_poll_interval is stretched so far that nobody looks by himself: who is not told waits until the test gives up. The pulse is
# there only where a test says so.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Clock;
use Queen;
use Test::More;
use Workers;

my $node = new_node('wait', preload => 'queen_test, queen', settings => "queen.hotlist_reseed_interval = 0\nqueen.wait_poll_interval = 1h\nmax_prepared_transactions = 5\nqueen.databases = 'none'\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $ring = sub { my ($queue, $what) = @_; return $sql->("SELECT $what FROM queen.pg_stat_queen_hotlist WHERE queue = '$queue' AND consumer_group = 'default'") };
my $asleep = "wait_event_type = 'Extension'";
my $sessions = 0;

# A session that runs statements, with what it will have said. More: settings that it begins with.
sub session
{
	my ($more, @statements) = @_;
	my $w = { out => '', err => '', name => 'session ' . ++$sessions };

	local $ENV{PGOPTIONS} = $more // '';
	local $ENV{PGAPPNAME} = $w->{name};
	$w->{h} = IPC::Run::start([ 'psql', '-qXAt', '-h', $node->host, '-p', $node->port, '-d', 'postgres', map { ('-c', $_) } @statements ], '<', \undef, '>', \$w->{out}, '2>', \$w->{err});
	return $w;
}
# Has its session ended? A harness whose process is gone dies when it is pumped.
sub over { my ($w) = @_; eval { $w->{h}->pump_nb if $w->{h}->pumpable }; return !$w->{h}->pumpable }

# Wait until sessions sleep, and note their processes.
sub until_asleep
{
	my @waiters = @_;

	wait_until(sub {
		my %pids = split /[|\n]/, $sql->("SELECT application_name, pid FROM pg_stat_activity WHERE $asleep AND application_name LIKE 'session %'");

		over($_) and die "it has not waited: $_->{out}$_->{err}" foreach @waiters;
		return !grep { !($_->{pid} = $pids{ $_->{name} }) } @waiters;
	}, 'sessions to sleep');
	return @waiters;
}
sub waiters { my ($count, $statement, $more) = @_; return until_asleep(map { session($more, $statement) } 1 .. $count) }
sub run { my ($queue, $more) = @_; return (waiters(1, "CALL queen.wait('$queue', timeout => '1 h'" . ($more // '') . ')'))[0] }

# Interrupt the sleep of a session, and wait until it sleeps again or has ended. It has then acted on all that it was told before.
sub catch_up
{
	my ($w) = @_;
	my $offset = -s $node->logfile;

	$sql->("SELECT pg_log_backend_memory_contexts($w->{pid})");
	wait_until(sub {
		over($w) || slurp_file($node->logfile, $offset) =~ /logging memory contexts of PID $w->{pid}\b/ && $sql->("SELECT count(*) FROM pg_stat_activity WHERE pid = $w->{pid} AND $asleep")
	}, 'a session to sleep again');
}

# A session that is the pulse for so many milliseconds, or until end_pulse.
sub pulse { return (waiters(1, "SELECT queen_test_attend($_[0])"))[0] }
sub end_pulse
{
	my ($pulse) = @_;

	$sql->("SELECT pg_terminate_backend($pulse->{pid})");
	$pulse->{h}->finish;
	wait_until(sub { !kill 0, $pulse->{pid} }, 'the pulse to exit');
}

# A waiter wakes by what is done, and says so.
sub wakes
{
	my ($what, $waiter, $does, $answer) = @_;

	ref $does ? $does->() : $sql->($does) if defined $does;
	wait_until(sub { over($waiter) }, $what);
	$waiter->{h}->finish;
	is($waiter->{out} =~ s/\s+$//r, $answer // 't', $what) or diag($waiter->{err});
}
# … and does not by this
sub sleeps
{
	my ($what, $waiter, $does) = @_;

	$sql->($does);
	catch_up($waiter);
	ok(!over($waiter) && $waiter->{out} eq '', $what) or diag($waiter->{out} . $waiter->{err});
}
my $empty = sub { my ($queue) = @_; $sql->("SELECT count(*) FROM queen.pop('$queue', max_messages => 1000, max_partitions => 1000, auto_ack => true);" x 4) };
my $lease = sub { return $sql->("SELECT lease FROM queen.pop('$_[0]', lease_time => '1 h')") };

# A ring offers a leased partition again after a second, which would end a wait before its cause.
restart_with_stopped_clock($node);
$sql->("SELECT queen.create_queue(q, options => '{\"retry_delay\": 0}'), queen.subscribe(q, 'default') FROM unnest('{a,b,h}'::text[]) q; SELECT queen.push('a', '1', 'p')");
$empty->('a');

# ---- what a waiter holds ----

my ($w) = waiters(1, "CALL queen.wait('a', timeout => '1 h')");
is($sql->("SELECT coalesce(backend_xmin::text, 'none') || ' ' || coalesce(backend_xid::text, 'none') || ' ' || state FROM pg_stat_activity WHERE pid = $w->{pid}"), 'none none active', 'who waits holds neither a snapshot nor a transaction id');
is($sql->("SELECT string_agg(locktype, ' ') FROM pg_locks WHERE pid = $w->{pid}"), 'virtualxid', '… nor a lock');
is($ring->('a', 'waiting'), '1', '… and is seen');
wakes('a push wakes it', $w, "SELECT queen.push('a', '1', 'p')");
is($ring->('a', "waiting || ' ' || ready"), '0 1', '… and it has taken nothing');
$empty->('a');

# ---- what wakes: at a ring, at a partition, without a ring ----

# name => [ what comes before the wait, what wakes ]; %s is a lease
my @wakes = (
	[ 'a push', '', "SELECT queen.push('a', '1', 'p')" ],
	[ 'a transaction with several savepoints', '', "BEGIN; SAVEPOINT a; SELECT queen.push('a', '1', 'p'); RELEASE a; SAVEPOINT b; SELECT queen.push('b', '1'); ROLLBACK TO b; COMMIT" ],
	[ 'a nack', 'lease', "SELECT queen.nack('%s', delay => '0')" ],
	[ 'a release', 'lease', "SELECT queen.release('%s')" ],
	[ 'an acknowledgement in front of more', 'lease of two', "SELECT queen.ack('%s')" ],
	[ 'a seek', '', "SELECT queen.seek('a', 'default', 0, 'p')" ],
	[ 'a resume', 'pause', "SELECT queen.resume('a')" ],
	[ 'a resume of the group', 'pause group', "SELECT queen.resume('a', 'default')" ],
	[ 'a retry of a dead letter', 'dead', "SELECT queen.retry_dead('a', before => 'infinity')" ],
	[ 'the end of a delay that is configured away', 'delay', "SELECT queen.configure('a', '{\"delayed_processing\": null}')" ],
);
foreach my $where ('a ring', 'a partition', 'no ring: the hot-list is off')
{
	foreach my $case (@wakes)
	{
		my ($name, $before, $does) = @$case;
		my $id = '';

		$sql->("SELECT queen.push('a', '1', 'p')" . ($before =~ /two/ ? ", queen.push('a', '2', 'p')" : '')) if $before =~ /lease|pause|dead/;
		$id = $lease->('a') if $before =~ /lease|dead/;
		$sql->("SELECT queen.nack('$id', dead => true)"), $empty->('a') if $before eq 'dead';
		$sql->($before eq 'pause' ? "SELECT queen.pause('a')" : "SELECT queen.pause('a', 'default')") if $before =~ /pause/;
		$sql->("SELECT queen.configure('a', '{\"delayed_processing\": \"1 h\"}'); SELECT count(*) FROM queen.pop('a'); SELECT queen.push('a', '1', 'p')") if $before eq 'delay';
		my ($waiter) = waiters(1, "CALL queen.wait('a', timeout => '1 h'" . ($where =~ /partition/ ? ", partition => 'p'" : '') . ')', $where =~ /off/ ? '-c queen.hotlist=off' : '');
		wakes("$where: $name wakes", $waiter, $does =~ s/%s/$id/r);
		$empty->('a');
	}

	# the end of another's transaction
	foreach my $end ('ROLLBACK', 'COMMIT')
	{
		my $other = background($node);

		$sql->("SELECT queen.push('a', '1', 'p'), queen.push('a', '2', 'p')");
		$other->query('BEGIN');
		$other->query("SELECT msg_offset FROM queen.pop('a', auto_ack => true)");
		# a look meets the locked row and looks again soon; at a ring it is told
		my ($waiter) = waiters(1, "CALL queen.wait('a', timeout => '1 h'" . ($where =~ /partition/ ? ", partition => 'p'" : '') . ')', $where =~ /off/ ? '-c queen.hotlist=off' : '');
		wakes("$where: the $end of who had taken it wakes", $waiter, sub { $other->query($end); advance_clock(1, 'monotonic') if $where ne 'a ring' });
		$other->quit;
		$empty->('a');
	}
}

# ---- births ----

wakes('a queue is born by a push', run('born'), "SELECT queen.push('born', '1')");
wakes('… or made, and then pushed to', run('made'), "SELECT queen.create_queue('made'); SELECT queen.push('made', '1')");
sleeps('what is born under another tenant is not', my $other_tenant = run('mine'), "SET queen.tenant = '123e4567-e89b-12d3-a456-426614174000'; SELECT queen.push('mine', '1')");
wakes('… is its own', $other_tenant, "SELECT queen.push('mine', '1')");
wakes('a partition is born', run('a', ", partition => 'unborn'"), "SELECT queen.push('a', '1', 'unborn')");
$empty->('a');
sleeps('a push to another partition is none of this one', my $p = run('a', ", partition => 'p'"), "SELECT queen.push('a', '1', 'unborn')");
wakes('… but this one is', $p, "SELECT queen.push('a', '1', 'p')");
$empty->('a');
my $subscriber = background($node);
$subscriber->query('BEGIN');
$subscriber->query("SELECT queen.subscribe('a', 'late')");
wakes('a group whose subscription runs', run('a', ", consumer_group => 'late'"), sub { $subscriber->query('COMMIT') });
$subscriber->quit;
$w = run('b');
$sql->("SELECT queen.drop_queue('b')");
wakes('who waits at a queue that is dropped waits for the next', $w, "SELECT queen.push('b', '1')");
$empty->('b');
$w = run('b');
$sql->("SELECT queen.purge_queue('b')");
wakes('… and at one that is purged goes on', $w, "SELECT queen.push('b', '1')");
$empty->('b');
$w = run('b');
$sql->("SELECT queen.unsubscribe('b', 'default')");
wakes('… and of a group that is unsubscribed subscribes anew', $w, "SELECT queen.push('b', '1')");
$empty->('b');
wakes('rows that SQL writes owe a walk', run('b'), "UPDATE queen.log_cursors SET committed = -1 WHERE partition_id IN (SELECT partition_id FROM queen.log_partitions JOIN queen.queues USING (log_id) WHERE queues.name = 'b')");
$empty->('b');

# ---- work queues ----

$node->restart;
$empty->('a');
$sql->("SELECT queen.create_queue('w', 'work', '{\"visibility_timeout\": \"1 h\"}')");
$w = run('w');
is($sql->("SELECT coalesce(backend_xmin::text, 'none') || ' ' || coalesce(backend_xid::text, 'none') FROM pg_stat_activity WHERE pid = $w->{pid}"), 'none none', 'who waits at a work queue holds neither a snapshot nor a transaction id');
wakes('an enqueue wakes it', $w, "SELECT queen.enqueue('w', '1')");
my $worker = background($node);
$worker->query('BEGIN');
$worker->query("SELECT attempt FROM queen.dequeue('w')");
wakes('… so does the end of who had taken the message, after the retry delay', run('w'), sub { $worker->query('ROLLBACK') });
$worker->quit;
$sql->("SELECT queen.complete(message_id, receipt) FROM queen.dequeue('w')");

# ---- pauses ----

$sql->("SELECT queen.push('a', '1', 'p'); SELECT queen.pause('a')");
$w = run('a');
sleeps('a push does not wake who waits at a paused queue', $w, "SELECT queen.push('a', '1', 'p2')");
is($ring->('a', 'waiting'), '0', '… nor does it stand at the ring, where it would spin');
wakes('… a resume does', $w, "SELECT queen.resume('a')");
$empty->('a');
$w = run('a');
$sql->("SELECT queen.pause('a')");
sleeps('who waited before the pause waits on', $w, "SELECT queen.push('a', '1', 'p')");
wakes('… for its end', $w, "SELECT queen.resume('a')");
$empty->('a');

# ---- deadlines: by the pulse, and by who knows them ----

# The lease may end before anybody sees the waiter asleep, so one session takes it and waits.
my $short_lease = "DO \$\$ BEGIN PERFORM queen.pop('a', lease_time => '1 s'); END \$\$";
my $pulse = pulse(3_600_000);
$sql->("SELECT queen.push('a', '1', 'p')");
wakes('a lease that ends by itself, by the pulse', session('', $short_lease, "CALL queen.wait('a', timeout => '1 h')"));
end_pulse($pulse);
my $take = sub { wait_until(sub { $sql->("SELECT count(*) FROM queen.pop('a', auto_ack => true)") }, 'the message of the lease'); $empty->('a') };
$take->();
$sql->("SELECT queen.push('a', '1', 'p')");
wakes('… at a partition without it', session('', $short_lease, "CALL queen.wait('a', timeout => '1 h', partition => 'p')"));
$take->();

# ---- how many ----

# Waiters are woken in the order in which they came, and each has passed on what it must before its client ends. So when enough of them have gone, the
# ring's counters are final.
my @crowd = (waiters(39, "CALL queen.wait('h', timeout => '1 h')"), run('h'));
my $left_after = sub { my ($gone) = @_; wait_until(sub { (grep { over($_) } @crowd) >= $gone }, "$gone waiters to go"); return $ring->('h', 'waiting') };
is($ring->('h', 'waiting'), '40', '40 wait');
my $wakes = $ring->('h', 'wakes');
$sql->("SELECT queen.push('h', '1', 'p')");
is($left_after->(1), 39, 'one message: one of them wakes');
is($ring->('h', 'wakes') - $wakes, 1, '… and no other was woken in vain');
$empty->('h');
$sql->("SELECT queen.push('h', '1', 'p' || n) FROM generate_series(1, 10) n");
is($left_after->(11), 29, 'ten partitions: ten');
$empty->('h');
# who is woken and ends before it looks: a stopped process is told, cannot answer, and the next is told when it dies
my @pids = map { $_->{pid} } grep { !over($_) } @crowd;
suspend(@pids);
$sql->("SELECT queen.push('h', '1', 'p')");
is($ring->('h', 'waiting'), 28, 'one that cannot run is woken');
# all that are stopped are told to end: whoever had the wake gives it to the next, to the last one who lives
my $survivor = pop @pids;
$sql->(join(';', map { "SELECT pg_terminate_backend($_)" } @pids));
kill 'CONT', @pids, $survivor;
is($left_after->(40), 0, 'when those that were woken are terminated, it comes to the last');
is(scalar(grep { $_->{out} =~ /^t/ } @crowd), 12, '… who is told that there is work');
$empty->('h');
$_->{h}->finish foreach @crowd;

# ---- two at once, one of them cancelled ----

@crowd = (run('h'), run('h'));
suspend($crowd[0]{pid});
$sql->("SELECT queen.push('h', '1', 'p')");
$sql->("SELECT pg_cancel_backend($crowd[0]{pid})");
kill 'CONT', $crowd[0]{pid};
is($left_after->(2), 0, 'one is woken and cancelled: the other one wakes');
is(join(' ', map { $_->{out} =~ /^t/ ? 'ready' : $_->{err} =~ /canceling/ ? 'cancelled' : $_->{out} . $_->{err} } @crowd), 'cancelled ready', '… and says so');
$_->{h}->finish foreach @crowd;
$empty->('h');

# ---- pop(wait) ----

wakes('a pop that waits', (waiters(1, "SELECT message FROM queen.pop('a', wait => '1 h', auto_ack => true)"))[0], "SELECT queen.push('a', '7', 'p')", '7');
wakes('… for a partition', (waiters(1, "SELECT message FROM queen.pop('a', partition => 'p', wait => '1 h', auto_ack => true)"))[0], "SELECT queen.push('a', '8', 'p')", '8');
wakes('… without a ring', (waiters(1, "SELECT message FROM queen.pop('a', wait => '1 h', auto_ack => true)", '-c queen.hotlist=off'))[0], "SELECT queen.push('a', '9', 'p')", '9');
is($sql->("SELECT count(*) FROM queen.pop('a', wait => '100 ms')"), '0', '… until its time is over');

# ---- a pipeline ----

# from 18 on the server itself makes a transaction block of a pipeline from its second statement on
my $refusal = $node->pg_version >= 18 ? qr/queen.wait\(\) cannot run inside a transaction block/ : qr/queen.wait\(\) cannot run after other statements of a pipeline/;
my $script = PostgreSQL::Test::Utils::tempdir . '/pipeline.sql';
append_to_file($script, "\\startpipeline\nSELECT 1;\nCALL queen.wait('a', timeout => '0');\n\\endpipeline\n");
$node->command_fails_like([ 'pgbench', '-n', '-M', 'extended', '-t', '1', '-f', $script, 'postgres' ], $refusal, 'what a pipeline has done is not committed by a wait behind it');
append_to_file("$script.alone", "CALL queen.wait('a', timeout => '0');\n");
$node->command_ok([ 'pgbench', '-n', '-M', 'prepared', '-t', '2', '-f', "$script.alone", 'postgres' ], '… alone it runs, prepared too');

# ---- while a wake has no answer, the others come with the tick, the next news, or the answer ----

$node->append_conf('postgresql.conf', "queen.wake_interval = 1s\n");
restart_with_stopped_clock($node);
$empty->($_) foreach 'a', 'h';
@crowd = map { run('h') } 1 .. 3;
suspend($crowd[0]{pid});
$sql->("SELECT queen.push('h', '1', 'p1'); SELECT queen.push('h', '1', 'p2')");
is($ring->('h', 'waiting'), 2, 'while a wake has no answer nobody else is woken');
kill 'CONT', $crowd[0]{pid};
is($left_after->(2), 1, '… and with the answer who is due is');
$empty->('h');
push @crowd, run('h'), run('h');
$pulse = pulse(3_600_000);
suspend($crowd[2]{pid});
$sql->("SELECT queen.push('h', '1', 'p1'); SELECT queen.push('h', '1', 'p2')");
catch_up($pulse);
is($ring->('h', 'waiting'), 2, 'the pulse wakes nobody within the interval');
advance_clock(1, 'monotonic');
is($left_after->(3), 1, '… but who is due when it is over');
kill 'CONT', $crowd[2]{pid};
is($left_after->(4), 1, '… and who was late finds work, too');
end_pulse($pulse);
$empty->('h');
wakes('the last one is there still', $crowd[-1], "SELECT queen.push('h', '1', 'p')");
$_->{h}->finish foreach @crowd;
$empty->('h');

# ---- NOTIFY: by the pulse, once for many pushes ----

$sql->("SELECT queen.configure('a', '{\"notify\": true}')");
my $channel = $sql->("SELECT queen.notify_channel('a')");
$sql->('CREATE DATABASE other');
isnt($node->safe_psql('other', "CREATE EXTENSION queen; SELECT queen.notify_channel('a')"), $channel, 'nobody can tell the channel by the names of tenant and queue');
my $listener = background($node);
$listener->query("LISTEN $channel");
# the clock is still stopped; this pulse commits its notifications when its second is over
$pulse = pulse(1000);
$sql->("SELECT queen.push('a', '1', 'p'); SELECT queen.push('h', '1', 'p');" x 5);
catch_up($pulse);
advance_clock(1, 'monotonic');
wait_until(sub { over($pulse) }, 'the pulse to end');
my $heard = $listener->query("SELECT 'heard'");
is(() = $heard =~ /Asynchronous notification "$channel"/g, 1, 'who listens is told once');
unlike($heard, qr/notification "(?!$channel)/, '… of queues with the option only');
$listener->quit;

# ---- a server whose hot-list has no room, and one without ----

foreach my $size ('1MB', '0')
{
	$node->append_conf('postgresql.conf', "queen.hotlist_size = $size\nqueen.wake_interval = 5ms\n");
	$node->restart;
	$sql->("SELECT queen.create_queue('f' || n), queen.subscribe('f' || n, 'default') FROM generate_series(1, 300) n");
	$sql->("SELECT count(*) FROM generate_series(1, 300) n, queen.pop('f' || n)") if $size ne '0';
	$w = run('f7');
	wakes("a push wakes, hotlist_size = $size", $w, "SELECT queen.push('f7', '1')");
	wakes("… by a partition's name", run('f8', ", partition => 'p'"), "SELECT queen.push('f8', '1', 'p')");
	$empty->($_) foreach 'f7', 'f8';
}

# ---- not preloaded: by looking ----

$node->append_conf('postgresql.conf', "shared_preload_libraries = ''\n");
$node->restart;
($w) = until_asleep(session('', "LOAD 'queen'", 'SET queen.wait_poll_interval = 100', "CALL queen.wait('f9', timeout => '1 h')"));
wakes('without preload it looks', $w, "SELECT queen.push('f9', '1')");

check_log($node);
done_testing;
