# queen.stat_history: what the keeper records, how it coarsens, and that it survives a crash and a failover.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use Queen;
use Sleep;
use Test::More;

my ($node, $session) = start_sleepy_node('stored_history', "wal_level = replica\nmax_wal_senders = 5\n");

sub totals { return ask("SELECT concat_ws(' ', " . ($_[1] // 'sum(added), sum(completed), sum(failed)') . ") FROM queen.stat_history($_[0])") }
sub minutes_pass { pass_time(20) for 1 .. 3 * $_[0] }

# The jobs take so many seconds each.
sub work
{
	my ($type, $count, $seconds) = @_;

	ask("SELECT count(queen.enqueue('jobs', '1', headers => '{\"queen_type\": \"$type\"}')) FROM generate_series(1, $count);
		INSERT INTO held SELECT message_id, receipt FROM queen.dequeue('jobs', $count, '1 h')");
	pass_time($seconds) if $seconds;
	ask('SELECT count(queen.complete(message_id, receipt)) FROM held; DELETE FROM held');
}

ask(q{CREATE TABLE held (message_id uuid, receipt uuid); SELECT queen.create_queue('jobs', 'work'), queen.subscribe('log', 'g'), queen.subscribe('log', 'idle')});
minutes_pass(2);
work('Mail', 40, 2);
ask(q{SELECT queen.enqueue('jobs', '1'); SELECT queen.fail(message_id, receipt, 'no') FROM queen.dequeue('jobs');
	SELECT queen.push_batch('log', '[1, 2, 3]'); SELECT queen.ack(lease) FROM queen.pop('log', 'g', 3) LIMIT 1});
minutes_pass(2);

my %expected = (
	q{'jobs'} => '41 40 1',
	q{'jobs', type => 'Mail'} => '40 0',
	q{'jobs', type => ''} => '0 1',
	q{'log', 'g'} => '3 3 0',
	q{'log', 'idle'} => '3 0 0',
	'NULL' => '44 43 1');

sub check_totals
{
	my ($period, $when) = @_;

	is_deeply({ map { $_ => totals("$_, period => '$period'") } keys %expected }, \%expected, "each queue, group and type has its counts $when");
}

check_totals('1 hour', 'by the minute');
is(totals(q{'jobs', type => 'Mail'}, 'floor(max(run_mean)) BETWEEN 2 AND 9, max(run_max) >= max(run_mean)'), 't t', 'and jobs have their times');
is(join(' ', map { totals("period => '$_'", 'count(*), min(minutes)') } '1 hour', '1 day', '7 days', '90 days'), '60 1 96 15 168 60 90 1440', 'longer periods have longer steps');

# ---- sleep

fall_asleep();
my $rows = ask('SELECT count(*) FROM queen.history');
pass_time(1200) for 1 .. 6;
is(ask('SELECT count(*) FROM queen.history'), $rows, 'a backlog that stands writes nothing');
is(ask(q{SELECT backlog, oldest_age > 7200 FROM queen.stat_history('log', 'idle') ORDER BY start_at DESC LIMIT 1}), '3|t', 'and still shows, with its age');

# ---- a type that becomes slow

work('Other', 1);
work('Mail', 1, 2);
minutes_pass(2);
my $slow = q{SELECT string_agg(concat_ws(' ', severity, subject), ', ') FROM queen.stat_problems() WHERE code = 'slow_jobs'};
work('Mail', 1, 200);
work('Mail', 40, 6);
minutes_pass(1);
is(ask($slow), '', 'one long run, or three times the usual time, is not slow');
work('Mail', 60, 60);
minutes_pass(1);
is(ask($slow), 'notice Mail', 'thirty times is');
work('Mail', 60, 2);
is(ask($slow), '', 'until it is fast again');
minutes_pass(2);
@expected{ q{'jobs'}, q{'jobs', type => 'Mail'}, 'NULL' } = ('204 203 1', '202 0', '207 206 1');

# ---- a restart, a crash and a failover

sub reconnect { $session = Sleep::use_session(background($node)) }

$session->quit;
$node->stop;
with_clock(sub { $node->start });
reconnect();
is(ask(q{SELECT completed FROM queen.stat_job_types('jobs') WHERE type = 'Mail'}), 202, 'a restart keeps the figures of types');

$session->quit;
$node->stop('immediate');
with_clock(sub { $node->start });
reconnect();
check_totals('1 day', 'after a crash');

$node->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('stored_history_standby');
$standby->init_from_backup($node, 'base', has_streaming => 1);
with_clock(sub { $standby->start });
is($standby->safe_psql('postgres', q{SELECT sum(completed) FROM queen.stat_history('jobs')}), 203, 'a standby has the history');
$session->quit;
check_log($node);
$node->stop('immediate');
$node = $standby;
$node->promote;
reconnect();
minutes_pass(2);
check_totals('1 day', 'after a failover');
is(ask(q{SELECT string_agg(type, ' ' ORDER BY type) FROM queen.stat_job_types('jobs')}), 'Mail Other', 'and the types are listed again');

# ---- age

sub days_pass
{
	pass_time(86400 * $_[0]);
	ask(q{SELECT queen.push('tick', '1')});
	minutes_pass(3);
}

delete $expected{NULL};
ask(q{SELECT queen.unsubscribe('log', 'idle')});
delete $expected{q{'log', 'idle'}};
my $old = q{FROM queen.history WHERE type = 'Mail'};
days_pass(2);
is(ask("SELECT DISTINCT minutes $old"), 60, 'after two days, rows cover an hour');
check_totals('7 days', 'by the hour');
days_pass(7);
is(ask("SELECT DISTINCT minutes $old"), 1440, 'after a week, a day');
check_totals('90 days', 'by the day');
days_pass(83);
is(ask("SELECT count(*) $old"), 0, 'after 90 days, they are gone');

work('Mail', 1);
minutes_pass(2);
is(ask("SELECT count(*) > 0 $old"), 't', 'a type begins again');
ask(q{SELECT queen.drop_queue('jobs')});
ok(wait_until(sub { ask(q{SELECT queen.push('tick', '1')}); minutes_pass(1); ask("SELECT count(*) $old") == 0 }, 'its rows to go'), 'and goes with its queue');

# ---- rights

ask(q{SELECT queen.push('mine', '1'), queen.push('tick', '1'); CREATE ROLE ops; SELECT queen.grant_reader('ops', 'mine')});
minutes_pass(2);
is(ask(q{SET ROLE ops; SELECT sum(added) FROM queen.stat_history(); RESET ROLE}), 1, 'a sum has only the queues that the role may see');

ask('ALTER SYSTEM SET queen.history_days = 0');
$node->reload;
ask(q{SELECT queen.push('tick', '1')});
wait_until(sub { minutes_pass(1); ask('SELECT count(*) FROM queen.history') == 0 }, 'the history to go');
pass('it can be turned off');
work('Mail', 5);
minutes_pass(2);
ask('ALTER SYSTEM RESET queen.history_days');
$node->reload;
minutes_pass(2);
work('Mail', 1);
minutes_pass(2);
is(totals(q{'jobs', type => 'Mail'}), '1 0', 'and has nothing of that time when it is on again');

$session->quit;
check_log($node);
$node->stop;
done_testing();
