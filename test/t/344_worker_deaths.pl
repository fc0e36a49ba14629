# Who counts as gone: workers behind a pooler or proxy, with and without a witness, and those that are back after a crash.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use AppWorkers;
use Clock;
use Queen;
use Test::More;
use Workers;

$KeptSession::enabled = 1;    # that session stands for the pool

my $node = with_clock(sub { workers_node('worker_deaths', settings => "listen_addresses = '127.0.0.1'") });
my $pooled = { backend_pid => 1 };
my $queues = 0;

# A worker that holds a job and a partition, for 6 hours in full and for 1 when they are cut.
sub holder
{
	my ($options) = @_;
	my $queue = 'q' . ++$queues;

	sql(qq{
		SELECT queen.create_queue('$queue', 'work', '{"visibility_timeout": "1 h", "worker_timeout": "6 h"}'), queen.enqueue('$queue', '1'),
			queen.create_queue('log$queue', 'log', '{"lease_time": "1 h", "worker_timeout": "6 h"}'), queen.push('log$queue', '1')});

	my $id = new_worker({ sources => [ { queue => $queue }, { queue => "log$queue", group => 'g' } ] });

	return { id => $id, queue => $queue, held => [ map { take($id, $_, 1, $options) } $queue, "log$queue/g" ] };
}

sub hours
{
	return join ' ', map { sql(qq{
		SELECT string_agg(ceil(extract(epoch FROM ends - clock_timestamp()) / 3600)::text, '')
		FROM (SELECT visible_until FROM queen.list_jobs('$_->{queue}', 'running') UNION ALL
			SELECT lease_until FROM queen.log_cursors WHERE lease = '$_->{held}[1]{lease}') l (ends)}) } @_;
}

# The keeper judges all workers whenever one dies, so it has seen all before that.
sub judged
{
	my $sentinel = new_worker();

	sql(q{SELECT queen.enqueue('sentinel', '1')});
	report($sentinel, [ map { +{ %$_, started => \0 } } on('extend', take($sentinel, 'sentinel', 1)) ]);
	report($sentinel, [], { witness => 'gone' });
	wait_for_sql($node, q{SELECT count(*) = 0 FROM queen.list_jobs('sentinel', 'running')}, 'a sweep');
	return hours(@_);
}

sub session
{
	my ($worker, $announced, $is_tcp) = @_;
	local $node->{_host} = $is_tcp ? '127.0.0.1' : $node->host;
	my $session = background($node);

	$session->{pid} = $session->query_safe(
		"SELECT pg_backend_pid() FROM queen.worker_report('$worker->{id}', NULL, jsonb_build_object('backend_pid', $announced))");
	return $session;
}

sub break_off
{
	kill_wait($_) foreach @_;
	wait_for_sql($node, "SELECT count(*) = 0 FROM pg_stat_activity WHERE pid = $_->{pid}", 'the session to end') foreach @_;
}

sub witness { return report($_[0]{id}, [], { witness => $_[1] // 'alive' }); }
sub pass_time { advance_clock($_[0], 'wall'); }

# A pooled worker begins a wait after each of these pauses.
sub peer_calls
{
	my ($peer, @pauses) = @_;

	foreach my $pause (@pauses)
	{
		pass_time($pause);
		sql(qq{CALL queen.worker_wait('$peer', '{}', timeout => '1 ms', options => '{"backend_pid": 1}')});
	}
}

stop_clock('wall');

my ($dead, $blocked, $unwitnessed, $deserted) = map { holder($pooled) } 1 .. 4;
ok(report($dead->{id}, [], $pooled)->{needs_witness}, 'a pooled worker needs a witness, in any mode of its pooler');
witness($_) foreach $dead, $blocked, $deserted;
ok(!report($dead->{id}, [], $pooled)->{needs_witness}, 'until it has one');
pass_time(10);
ok(report($deserted->{id}, [], $pooled)->{needs_witness}, 'and again if that has failed');
pass_time(80);
is(judged($dead, $blocked), '66 66', 'workers that fall silent together keep their leases');

my $peer = new_worker();
peer_calls($peer, 0, 20, 20);
is(judged($dead, $blocked), '66 66', 'also while another gets through only now and then');
peer_calls($peer, 20, 1.5, 1.5, 1.5);
is(judged($dead, $blocked), '66 66', 'and for a while after it is back');
pass_time(11);
witness($blocked);
is(judged($dead, $blocked, $unwitnessed, $deserted), '11 66 66 66', 'then the one is gone whose witness has fallen silent too');
witness($blocked, 'gone');
is(judged($blocked), '11', 'a witness can also say so');

sub close_pool
{
	KeptSession::close_session($node->port);
	wait_for_sql($node, q{SELECT count(*) = 1 FROM pg_stat_activity WHERE backend_type = 'client backend'}, 'the pool to be empty');
}

# Returns when these have been silent for 20 s, while the peer has gone on.
sub fall_silent
{
	my ($meanwhile, @workers) = @_;

	peer_calls($peer, 0, 1);
	witness($_) foreach @workers;
	$meanwhile->();
	peer_calls($peer, (1.5) x 14);
	return judged(@workers);
}

is(fall_silent(sub { }, holder($pooled)), '11', 'a worker that falls silent alone is gone while a peer goes on');
is(fall_silent(sub { }, map { holder($pooled) } 1, 2), '66 66', 'two may have another pooler at the same address');

my @looping = map { holder($pooled) } 1, 2;
my $loop = sub {
	my ($worker, $may_block) = @_;

	return call_wait($worker->{id}, undef, 0, [ on('extend', @{ $worker->{held} }) ], { %$pooled, take => 1, seen => 0, wake => \1, may_block => $may_block });
};
is(fall_silent(sub { ok(!$loop->($looping[0], \0)->{needs_witness}, 'a worker that no handler can block needs no witness'); $loop->($looping[1], \1) }) . judged(@looping),
	'11 66', 'since its own silence counts');

is(fall_silent(sub { peer_calls($peer, 1.5); close_pool() }, holder($pooled)), '11', 'sessions that have served others since may end');

my $paused = holder($pooled);
is(fall_silent(\&close_pool, $paused), '66', 'and so may one whose sessions have all ended');
peer_calls($peer, 5, (1.5) x 12);
is(judged($paused), '66', 'a later pause of the peer changes nothing');

my $lone = holder($pooled);
break_off(session($lone, 1));
close_pool();
pass_time(5);
is(judged($lone), '66', 'a socket that breaks with the last session of its pooler is no death');

my @pair = map { holder($pooled) } 1, 2;
break_off(map { session($_, 1) } @pair);
pass_time(5);
is(judged(@pair), '66 66', 'nor are sockets that break together');
report($lone->{id}, [], $pooled);
break_off(session($lone, 1));
pass_time(5);
is(judged($lone), '11', 'one that breaks alone, while its pooler stays, is');

my ($newborn, $shared) = (holder(), session({ id => $peer }, 1));
report($peer, [], $pooled);
$shared->query_safe(qq{SELECT FROM queen.worker_report('$_', NULL, '{"backend_pid": 1}')}) foreach $peer, $newborn->{id};
break_off($shared);
pass_time(5);
is(judged($newborn), '11', 'also with its only session, if a peer has used that and another');

my $direct = holder();
my @sockets = map { session($direct, 'pg_backend_pid()') } 1, 2;
break_off($sockets[0]);
pass_time(5);
is(judged($direct), '66', 'a worker that closes one of its connections is alive');
$sockets[1]->quit;
ok(wait_until(sub { hours($direct) eq '11' }, 'the cut'), 'until the other ends too');

my $reset = holder();
my $kept = session($reset, 'pg_backend_pid()');
$kept->query_safe('DISCARD ALL');
is(judged($reset), '66', 'a driver may reset a session');
$kept->query_safe(qq{CALL queen.worker_wait('$reset->{id}', '{}', timeout => '0', options => '{"take": 1, "seen": 0}'); DISCARD ALL});
ok(wait_until(sub { hours($reset) eq '11' }, 'the cut'), 'but not that of a loop: so a pooler that passes for direct shows a death');
$kept->quit;
$reset = holder();
$kept = session($reset, 'pg_backend_pid()');
$kept->query_safe(qq{CALL queen.worker_wait('$reset->{id}', '{}', timeout => '0', options => '{"take": 1, "seen": 0}')});
$kept->quit;
ok(wait_until(sub { hours($reset) eq '11' }, 'the cut'), 'or by closing its session');

@pair = map { holder() } 1, 2;
break_off(map { session($_, 'pg_backend_pid()', 'tcp') } @pair);
pass_time(90);
is(judged(@pair), '66 66', 'workers behind a proxy that goes away keep their leases');
my $back = session($pair[0], 'pg_backend_pid()', 'tcp');
pass_time(16);
report($pair[0]{id}, []);
is(judged(@pair), '66 11', 'until one has been back for a while');
$back->quit;

@pair = map { holder() } 1, 2;
break_off(map { session($_, 'pg_backend_pid()', 'tcp') } @pair);
pass_time(5);
break_off(session($direct, 'pg_backend_pid()'));
foreach my $pause (1, 20)
{
	pass_time($pause);
	report($direct->{id}, []);
}
is(judged(@pair), '66 66', 'a worker that returns on another route shows nothing about them');
my $successor = new_worker();
pass_time(20);
report($successor, []);
is(judged(@pair), '11 11', 'but a new one takes their place');

my ($forgetful, $busy, $waiting) = map { holder() } 1 .. 3;
$node->stop('immediate');
pass_time(60);
with_clock(sub { $node->start });
come($node, 'postgres', 'after a crash');
witness($waiting);
call_wait($waiting->{id}, undef, 0, [], { wake => \1 });
report($busy->{id}, [ on('extend', @{ $busy->{held} }) ]);
declare($forgetful->{id}, { sources => [ { queue => "log$forgetful->{queue}", group => 'g' } ] }, { repeat => \1 });
pass_time(2);
is(judged($forgetful, $busy, $waiting), '11 66 66', 'a worker that is back after a crash loses the leases that it does not name');

resume_clock('wall');
like(($node->psql('postgres', qq{SELECT queen.worker_report('$peer', NULL, '{"witness": "dead"}')}))[2],
	qr/invalid value "dead" for option "witness"/, 'a witness has two words');
check_log($node);

done_testing();
