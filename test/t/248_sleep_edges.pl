# What must not keep a database awake, and what must not be lost when its workers come and go.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use Queen;
use Sleep;
use Test::More;

my ($node, $session) = start_sleepy_node('edges');
my $other = background($node);
my $workers = q{queen.pg_stat_queen_workers WHERE worker <> 'launcher'};
my $launches = "SELECT max(state_since) FROM $workers";

# A timeout fails only its own case.
sub passes
{
	my ($what, $wait) = @_;

	ok(eval { $wait->(); 1 }, $what) or diag($@, ask("SELECT now(), * FROM $workers"));
}

sub becomes_true
{
	my ($what, $query) = @_;

	passes($what, sub { eventually($query) });
}

sub wake_up
{
	ask(q{SELECT queen.enqueue('alarm', '1')});
	eventually("SELECT count(DISTINCT pid) = 2 AND bool_and((runs > 0) IS TRUE) FROM $workers");
}

ask(q{SELECT queen.create_queue('once', 'work', '{"max_delivery_attempts": 1}'), queen.create_queue('heard', 'log', '{"notify": true}');
	SELECT queen.enqueue(q, '1', dedup_key => 'k') FROM unnest('{lapsed,once,dead,undone,paused}'::text[]) q;
	SELECT queen.dequeue('lapsed'), queen.dequeue('once'), queen.pause('paused');
	SELECT queen.fail(message_id, receipt) FROM queen.dequeue('dead');
	BEGIN; SELECT queen.dequeue('undone'); ROLLBACK;
	SELECT queen.push('log', '1'), queen.subscribe('empty', 'g'); SELECT queen.pop('log')});
pass_time(3600) foreach 1 .. 2;
passes('a database sleeps on lapsed leases, dead letters and a paused queue', \&fall_asleep);

$other->query_safe('BEGIN; SELECT FROM queen.log_groups FOR NO KEY UPDATE');

my $before = ask($launches);

ask(q{SELECT queen.pop('empty', 'g')});
pass_time(1);
is(ask($launches), $before, 'a poll that cannot record its activity starts no keeper');
$other->query_safe('ROLLBACK');

# ---- writes without triggers ----

my $file = $node->basedir . '/timers';

ask(qq{SELECT queen.enqueue('copied', '1', delay => '10 min'); COPY queen.log_timers TO '$file'; DELETE FROM queen.log_timers;
	ALTER TABLE queen.log_timers DISABLE TRIGGER loaded});
pass_time(601);
fall_asleep();
ask("COPY queen.log_timers FROM '$file'");
becomes_true('COPY with disabled triggers wakes it', q{SELECT queen.count_timers('copied') = 0});
ask('ALTER TABLE queen.log_timers ENABLE ALWAYS TRIGGER loaded');

ask(q{ALTER SYSTEM SET queen.hotlist_reseed_interval = '10 min'; SELECT pg_reload_conf(); SELECT queen.push('walked', '1'); SELECT queen.pop('walked', lease_time => '2 h')});
fall_asleep();
$before = ask('SELECT now()');
pass_time(760);
becomes_true('the rings are walked once after the last change', "SELECT last_reseed > '$before' FROM queen.pg_stat_queen_hotlist WHERE queue = 'walked'");
ask('ALTER SYSTEM RESET queen.hotlist_reseed_interval; SELECT pg_reload_conf()');

fall_asleep();
$before = ask($launches);
ask('ALTER SYSTEM SET queen.reclaim_space = off; SELECT pg_reload_conf()');
becomes_true('queen.reclaim_space reaches a sleeping database', "SELECT ($launches) > '$before'");

# ---- a worker of the application dies ----

my $worker = background($node);

$worker->query_safe(q{SELECT queen.enqueue('held', '1'); SELECT queen.worker_take(gen_random_uuid(), '{held}', options => jsonb_build_object('backend_pid', pg_backend_pid()))});
ask(q{UPDATE queen.messages SET visible_at = now() + '1 day' WHERE visible_at > now()});
fall_asleep();
$worker->{run}->kill_kill;
becomes_true('its lease is cut', q{SELECT max(visible_at) < now() + '1 h' FROM queen.messages});

# ---- rules ----

ask(q{SELECT queen.enqueue('later', '1', delay => '10 min'), queen.declare_cron('log', 'k', '@every 1000h', '1')});
fall_asleep();
$other->query_safe('BEGIN; LOCK queen.log_timer_rules IN SHARE MODE');
advance_clock(600);
kill 'USR1', ask(q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'queen launcher'});
becomes_true('a process that is started for a timer does not go through all rules', q{SELECT count(*) = 0 FROM queen.log_timers WHERE queue = 'later'});
$other->query_safe('ROLLBACK; BEGIN; SELECT FROM queen.log_timer_rules FOR UPDATE');
set_clock(-86400);
pass_time(61) foreach 1 .. 6;
becomes_true('a pulse comes back for a rule that was locked when the clock was set back',
	"SELECT count(pid) = 0 AND bool_or(worker = 'pulse' AND next_start < now() + '10 s') FROM $workers");
$other->query_safe('ROLLBACK');
set_clock(0);

# ---- the end of a database's use ----

fall_asleep();
stop_clock();
wake_up();
$before = ask($launches);
pass_time(0.8);
ask(q{SELECT queen.enqueue('alarm', '1')});
pass_time($_) foreach 29.3, 0.6, 0.01;
is(ask($launches), $before, 'queen.sleep_after counts from the last change');

# ---- terminated workers ----

wake_up();
$other->query_safe('LISTEN ' . ask(q{SELECT queen.notify_channel('heard')}));
ask("SELECT pg_terminate_backend(pid) FROM (SELECT DISTINCT pid FROM $workers) w");
eventually("SELECT bool_and(state = 'resting') FROM $workers");
pass_time(0.01);
ask(q{SELECT queen.push('heard', '1')});
advance_clock(61);
resume_clock();
passes('a push while the workers rest is notified', sub { wait_until(sub { $other->query('SELECT 1') =~ /Asynchronous notification/ }, 'a notification') });
fall_asleep();
is(ask("SELECT string_agg(DISTINCT state, ',') FROM $workers"), 'running', 'a terminated pulse that is not needed again raises no alert');

pass_time(600);

my $asleep = ask(q{SELECT date_trunc('minute', now() - interval '3 min')});

$_->quit foreach $session, $other;
with_clock(sub { $node->restart });
is($node->safe_psql('postgres', "SELECT added FROM queen.throughput('alarm') WHERE start_at = '$asleep'"), '', 'after a restart, the minutes since the last record are unknown');
check_log($node);
done_testing();
