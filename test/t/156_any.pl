# Many queues on one connection: what wakes queen.wait_any and queen.dequeue_any, that no wake is lost with the session that
# got it, and NOTIFY for work queues. Polling is stretched to an hour, so a session that is not woken sleeps until the test
# gives up.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Pulse;
use Queen;
use Test::More;
use Workers;

my $node = new_node('any', settings => "queen.hotlist_reseed_interval = 0\nqueen.wait_poll_interval = 1h\nmax_prepared_transactions = 1\n");
my $admin;
my $sql = sub { return $admin->query_safe($_[0]) };
my $asleep = "wait_event_type = 'Extension'";
my $sessions = 0;

# Has the session ended? A harness whose process is gone dies when it is pumped.
sub over { my ($w) = @_; eval { $w->{h}->pump_nb if $w->{h}->pumpable }; return !$w->{h}->pumpable }

# A session that runs statements, and sleeps in the last.
sub sleeper
{
	my @statements = @_;
	my $w = { out => '', err => '' };

	local $ENV{PGAPPNAME} = 'session ' . ++$sessions;
	$w->{h} = IPC::Run::start([ 'psql', '-qXAt', '-h', $node->host, '-p', $node->port, '-d', 'postgres', map { ('-c', $_) } @statements ],
		'<', \undef, '>', \$w->{out}, '2>', \$w->{err});
	wait_until(sub {
		over($w) and die "it has not waited: $w->{out}$w->{err}";
		return $w->{pid} = $sql->("SELECT pid FROM pg_stat_activity WHERE $asleep AND application_name = 'session $sessions'");
	}, 'a session to sleep');
	return $w;
}

sub answer
{
	my ($w) = @_;

	wait_until(sub { over($w) }, 'a session to wake');
	$w->{h}->finish;
	return ($w->{out} . $w->{err}) =~ s/\s+$//r;
}

sub wakes
{
	my ($what, $w, $does, $answer) = @_;

	local $Test::Builder::Level = $Test::Builder::Level + 1;
	ref $does ? $does->() : $sql->($does);
	is(answer($w), $answer, $what);
}

sub wait_any { return "CALL queen.wait_any('{$_[0]}', " . ($_[1] ? "'{$_[1]}'" : 'NULL') . ", '1 h')" }
sub dequeue_any { return "SELECT queue FROM queen.dequeue_any('{$_[0]}', 1, '1 h', '1 h', true)" }
sub put { return join ';', map { "SELECT queen.enqueue('$_', '1')" } @_ }
sub purge { $sql->("SELECT queen.purge_queue('$_')") foreach @_; return }
sub take { return $sql->("SELECT format('%L, %L', message_id, receipt) FROM queen.dequeue('$_[0]', 1, '" . ($_[1] // '1 h') . "')") }
sub names { my ($prefix, $count) = @_; return "ARRAY(SELECT '$prefix' || n FROM generate_series(1, $count) n)" }
sub wait_long { return "DO \$\$ DECLARE q text[] := $_[0]; g text[]; BEGIN CALL queen.wait_any(q, NULL, '1 h', q, g); RAISE NOTICE '%', q; END \$\$" }

wait_for_pulse($node);
$admin = background($node);
$sql->(q{SELECT queen.create_queue(q, 'work', '{"retry_delay": 0}') FROM unnest('{a,b,c}'::text[]) q;
	SELECT queen.create_queue('one', 'work', '{"max_in_flight": 1}'), queen.create_queue('log', options => '{"retry_delay": 0}');
	SELECT queen.subscribe('log', 'g'), queen.subscribe('log', 'h'), queen.push('log', '0'); SELECT queen.pop('log', g, auto_ack => true) FROM unnest('{g,h}'::text[]) g});

# ---- what wakes ----

my $w = sleeper(wait_any('a,b,log', 'null,null,g'));
is($sql->("SELECT backend_xmin, backend_xid, (SELECT string_agg(locktype, ' ') FROM pg_locks l WHERE l.pid = a.pid) FROM pg_stat_activity a WHERE pid = $w->{pid}"),
	'||virtualxid', 'a waiter holds no snapshot, transaction id or lock');
wakes('a commit wakes it', $w, put('b'), '{b}|{default}');

my $other = background($node);
$other->query_safe("BEGIN; SELECT FROM queen.dequeue('b')");
wakes('... and a rollback', sleeper(wait_any('a,b')), sub { $other->query_safe('ROLLBACK') }, '{b}|{default}');

my $job = take('b');
wakes('... and a retry that is due', sleeper(wait_any('a,b')), "SELECT queen.retry($job, '50 ms')", '{b}|{default}');
$job = take('b');
wakes('... and a lease that expires', sleeper(wait_any('a,b')), "SELECT queen.change_visibility($job, '50 ms')", '{b}|{default}');

$sql->("SELECT queen.pause('b')");
wakes('... and a resume', sleeper(wait_any('a,b')), "SELECT queen.resume('b')", '{b}|{default}');
wakes('... and a timer', sleeper(wait_any('a,c')), "SELECT queen.enqueue('c', '1', delay => '50 ms')", '{c}|{default}');
purge('b', 'c');

$sql->(put('one', 'one'));
$job = take('one');
wakes('... and a free place under a limit', sleeper(wait_any('a,one')), "SELECT queen.complete($job)", '{one}|{default}');
wakes('... and a new queue', sleeper(wait_any('a,born')), put('born'), '{born}|{default}');
purge('born');
wakes('... also after a drop, and of the other kind', sleeper(wait_any('a,born')), "SELECT queen.drop_queue('born'); SELECT queen.push('born', '1')", '{born}|{default}');
$sql->(put('a'));
take('a');
wakes('... and rows that SQL writes', sleeper(wait_any('a,b')), "UPDATE queen.messages SET visible_at = delivered_at WHERE log_id = (SELECT log_id FROM queen.queues WHERE name = 'a') AND visible_at IS NOT NULL", '{a}|{default}');
purge('a');

# ---- groups of a log, with rings and without ----

foreach my $hotlist ('on', 'off')
{
	my @waiters = map { sleeper("SET queen.hotlist = $hotlist", wait_any('a,log', "null,$_")) } 'g', 'h';

	$sql->("SELECT queen.push('log', '1')");
	is(join(' ', map { answer($_) } @waiters), '{log}|{g} {log}|{h}', "hot-list $hotlist: a push wakes a waiter of each group");
	$sql->("SELECT queen.pop('log', 'h', auto_ack => true)");
	my $lease = $sql->("SELECT lease FROM queen.pop('log', 'g', lease_time => '1 h')");

	$sql->("SELECT queen.nack('$lease', delay => '200 ms')");
	is($node->safe_psql('postgres', "SET queen.hotlist = $hotlist;" . wait_any('log,log', 'g,h')), '{log}|{g}', '... and so does the end of a delay');
	drain($node, 'log', 'g', "PERFORM queen.pop('log', 'g', auto_ack => true)");
}
$sql->("BEGIN; SELECT queen.push('log', '1'); PREPARE TRANSACTION 'p'");
$sql->("SELECT queen.pop('log', 'g')");
$sql->("COMMIT PREPARED 'p'");
is($node->safe_psql('postgres', wait_any('a,log', 'null,g')), '{log}|{g}', 'a prepared push is found');
$sql->("SELECT queen.pop('log', g, auto_ack => true) FROM unnest('{g,h}'::text[]) g");
$other->query_safe("BEGIN; SELECT queen.subscribe('log', 'late')");
wakes('a new group wakes its waiter', sleeper(wait_any('a,log', 'null,late')), sub { $other->query_safe('COMMIT') }, '{log}|{late}');

# ---- no wake is lost ----

# Two sleepers, of which the first is stopped, and will get the next wake. Wakes go round, so the second must have had the last.
sub pair
{
	my ($first, $second) = @_;
	my @pair = (sleeper($first), sleeper(dequeue_any('turn') . ' OFFSET 1', $second));

	$sql->(put('turn'));
	wait_until(sub { $sql->("SELECT count(*) FROM pg_stat_activity WHERE pid = $pair[1]{pid} AND $asleep AND query NOT LIKE '%turn%'") }, 'the second to sleep');
	suspend($pair[0]{pid});
	return @pair;
}

$sql->("SELECT queen.create_queue('turn', 'work', '{\"visibility_timeout\": \"2 h\"}')");
foreach my $end ('cancel', 'terminate')
{
	my ($first, $second) = pair(wait_any('a,b'), wait_any('b,c'));

	$sql->(put('b'));
	ok(!over($second) && $sql->("SELECT count(*) FROM pg_stat_activity WHERE pid = $second->{pid} AND $asleep"), 'one message wakes one session');
	wakes("... which passes that on at a $end", $second, sub { $sql->("SELECT pg_${end}_backend($first->{pid})"); kill 'CONT', $first->{pid} }, '{b}|{default}');
	like(answer($first), qr/canceling|terminating/, '... and returns nothing');
	purge('b');
}

my ($first, $second) = pair(wait_any('a,b'), wait_any('b,c'));
wakes('a session that is woken for one queue leaves the wake of the next to another', $second, put('a') . '\; ' . put('b'), '{b}|{default}');
wakes('... and finds both', $first, sub { kill 'CONT', $first->{pid} }, '{a,b}|{default,default}');
purge('a', 'b');

($first, $second) = pair(dequeue_any('a,b'), dequeue_any('b,c'));
$sql->(put('b') . ';' . put('a'));
wakes('a dequeue_any that is woken for one queue may take from another', $first, sub { kill 'CONT', $first->{pid} }, 'a');
is(answer($second), 'b', '... and passes its wake on');

($first, $second) = pair(wait_long(names('none', 20000) . " || 'b'::text"), wait_any('b,c'));
wakes('a session with very many queues uses up no wake', $second, put('b'), '{b}|{default}');
wakes('... and is woken, too', $first, sub { kill 'CONT', $first->{pid} }, 'NOTICE:  {b}');
purge('a', 'b');

# ---- dequeue_any ----

$w = sleeper(dequeue_any('a,b'));
is($sql->("SELECT count(*) FROM pg_locks WHERE pid = $w->{pid} AND locktype <> 'virtualxid'"), 0, 'a sleeping dequeue_any holds no lock');
is($sql->("SELECT string_agg(queue || ' ' || state, ', ' ORDER BY queue) FROM queen.pg_stat_queen_consumers WHERE pid = $w->{pid}"), 'a waiting, b waiting',
	'... is shown as a consumer of each queue');
wakes('... and sleeps until a message comes', $w, put('b'), 'b');

$sql->(put(('a', 'b', 'c') x 2));
my $laps = join '', map { $node->safe_psql('postgres', "SELECT queue FROM queen.dequeue_any('{a,b,c}', 1, '1 h')") } 1 .. 6;
like($laps, qr/^(\w{3})\1$/, 'queues take turns across sessions');

purge('one');
$sql->(put('one', 'one'));
my ($id, $receipt) = split /, /, take('one');
is($sql->("SELECT count(*) FROM queen.dequeue_any('{one}')"), 0, 'a queue at its limit is passed over');
is($sql->("SELECT queue FROM queen.dequeue_any('{one}', message_ids => ARRAY[${id}::uuid], receipts => ARRAY[${receipt}::uuid])"), 'one',
	'... and a completion frees a place for its own call');

$sql->("SELECT queen.create_queue('bad', 'work', '{\"max_delivery_attempts\": 1, \"retry_delay\": 0}');" . put('bad', 'a'));
$sql->("BEGIN; SELECT FROM queen.dequeue('bad'); ROLLBACK");
my $both = "SELECT count(*) FROM queen.dequeue_any('{bad,a}', 5, '1 h', in_order => true);";
is($sql->("BEGIN; $both" . ($both =~ s/bad,a/a,bad/r) . "COMMIT; $both"), "0\n0\n1", 'no queue delivers until a burial after a rollback has committed');

$sql->("SELECT queen.create_queue('retried', 'work', '{\"max_delivery_attempts\": 2, \"retry_delay\": 0}');" . put('retried', ('a') x 9));
$sql->('SELECT queen.retry(' . take('retried') . ')');
like($sql->("SELECT string_agg(queue, ' ') FROM queen.dequeue_any('{a,retried}', 4, '1 h');" x 2), qr/^retried$/m, 'a last attempt is delivered alone, by the second call at the latest');
purge('a');

foreach my $change ("create_queue('undone', 'work')", "drop_queue('undone')")
{
	my $take = "SELECT count(*) FROM queen.dequeue_any('{undone}', 1, '1 h')";

	$other->query_safe("BEGIN; SELECT queen.$change; $take; ROLLBACK");
	$sql->(put('undone'));
	is($other->query_safe($take), 1, "a session forgets what it has seen after its own $change, if that is rolled back");
}

$sql->("SELECT count(queen.create_queue(q, 'work')) FROM unnest(" . names('many', 1000) . ') q');
my $many = 'SELECT queue FROM queen.dequeue_any(' . names('many', 1000) . ", 5, '1 h')";
my $lookups = "SELECT sum(pg_stat_get_xact_numscans(indexrelid)) FROM pg_index WHERE indrelid = 'queen.queues'::regclass";
$other->query_safe($many);
$sql->(put('many777'));
my ($before, $queue, $after) = split /\n/, $other->query_safe("BEGIN; $lookups; $many; $lookups; COMMIT");
is($queue, 'many777', 'one queue of a thousand has work');
cmp_ok($after - $before, '<', 50, '... and the second call looks up only a few');

# ---- rights ----

$sql->("CREATE ROLE worker; SELECT queen.grant_consumer('worker', 'a'), queen.grant_consumer('worker', 'b', 'g'), queen.grant_consumer('worker', 'log', 'g')");
foreach my $case ([ "wait_any('{a,log}', '{x,g}', '0')", '' ], [ "wait_any('{a,log}', '{x,h}', '0')", 'consumer group "h" of queue "log"' ],
	[ "wait_any('{a,b}', '{x,g}', '0')", 'work queues' ], [ "dequeue_any('{a}')", '' ], [ "dequeue_any('{a,c}')", 'queue "c"' ], [ "dequeue_any('{a,b}')", 'queue "b"' ])
{
	my ($call, $denied) = @$case;
	my $statement = ($call =~ /^wait/ ? 'CALL' : 'SELECT') . " queen.$call;";
	my (undef, undef, $err) = $node->psql('postgres', "$statement SET ROLE worker; $statement");

	is($err =~ s/.*permission denied for (.*?)(\n.*|$)/$1/sr, $denied, "$call, after the same call by another role");
}

# ---- NOTIFY ----

my $channel = $sql->("SELECT queen.notify_channel('loud')");
my $sentinel = $sql->("SELECT queen.notify_channel('after')");
$sql->(q{SELECT queen.create_queue('after', 'work', '{"notify": true}');
	SELECT queen.create_queue('loud', 'work', '{"max_in_flight": 1, "max_delivery_attempts": 20}')});
$other->query_safe("LISTEN $channel; LISTEN $sentinel");

# What was notified up to a notification that is awaited.
sub heard
{
	my ($awaited) = @_;
	my $heard = '';

	wait_until(sub { ($heard .= $other->query_safe('SELECT 1')) =~ /"$awaited"/ }, 'a notification');
	return $heard;
}

sub is_quiet
{
	my $heard = '';

	# the step that notifies the second has come after all that was due at the first
	foreach (1 .. 2)
	{
		$sql->("SELECT queen.purge_queue('after');" . put('after'));
		$heard .= heard($sentinel);
	}
	return $heard !~ /"$channel"/;
}

sub notifies
{
	my ($what, $statement) = @_;

	local $Test::Builder::Level = $Test::Builder::Level + 1;
	wait_until(\&is_quiet, 'silence');
	$sql->($statement);
	ok(heard($channel), $what);
}

$sql->(put('loud'));
ok(is_quiet(), 'a queue without the option is not announced');
notifies('the option announces waiting work', "SELECT queen.configure('loud', '{\"notify\": true}')");
notifies('... and a retry that is due', 'SELECT queen.retry(' . take('loud') . ", '50 ms')");
notifies('... and a lease that expires', 'SELECT queen.change_visibility(' . take('loud') . ", '50 ms')");
$job = take('loud');
wait_until(\&is_quiet, 'silence');
$sql->(put('loud'));
ok(is_quiet(), '... but not a message that a limit holds back');
notifies('... until a place is free', "SELECT queen.complete($job)");
$sql->("SELECT queen.pause('loud')");
notifies('... and a resume', "SELECT queen.resume('loud')");
purge('loud');
notifies('... and an enqueue', put('loud'));
purge('loud');
notifies('... and a timer', "SELECT queen.enqueue('loud', '1', delay => '50 ms')");
purge('loud');

# A load of the tables defers the task. The task "wake" runs whenever the latch is set.
my $loader = background($node);
my $wakes = "SELECT runs FROM queen.pg_stat_queen_workers WHERE task = 'wake' AND database = current_database()";
wait_until(\&is_quiet, 'silence');
$loader->query_safe('INSERT INTO queen.log_segments SELECT * FROM queen.log_segments LIMIT 0');
$sql->(put('loud'));
my $pulse = $sql->($wakes =~ s/runs/pid/r);
# A pulse that spins and is stopped or starved also counts nothing, but the kernel does not show it as asleep.
wait_until(sub { $sql->($wakes) == $sql->("SELECT FROM pg_sleep(0.05); $wakes") && slurp_file("/proc/$pulse/stat") =~ /\) S / }, 'the pulse to sleep');
pass('news during a load of the tables lets the pulse sleep');
$loader->quit;
ok(heard($channel), '... and is announced afterwards');
$_->quit foreach $other, $admin;

# ---- too few rings, and no preloading ----

$node->append_conf('postgresql.conf', "queen.hotlist_size = 1MB\nqueen.wait_poll_interval = 100ms\n");
$node->restart;
$admin = background($node);
$sql->("SELECT count(queen.create_queue(q)), count(queen.subscribe(q, 'default')) FROM unnest(" . names('log', 400) . ') q');
wakes('a log without room for a ring wakes', sleeper(wait_long(names('log', 400))), "SELECT queen.push('log400', '1')", 'NOTICE:  {log400}');
is($sql->('SELECT evicted_rings FROM queen.pg_stat_queen_hotlist_pool'), 0, '... and has evicted none');
$w = sleeper(wait_any('log1,a'));
$sql->('SELECT count(*) FROM unnest(' . names('log', 399) . ") q, generate_series(1, 3), queen.pop(q) WHERE q <> 'log1'");
wakes('so does one whose ring is evicted', $w, "SELECT queen.push('log1', '1')", '{log1}|{default}');
$admin->quit;

$node->append_conf('postgresql.conf', "shared_preload_libraries = ''\n");
$node->restart;
$admin = background($node);
wakes('without preloading, wait_any polls', sleeper(wait_any('a,log2')), "SELECT queen.push('log2', '1')", '{log2}|{default}');
wakes('... and so does dequeue_any', sleeper(dequeue_any('a,b')), put('b'), 'b');
$admin->quit;

check_log($node);
done_testing;
