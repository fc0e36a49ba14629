# The server's clock is set back or forward.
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

turn_off(qw(cleanup));    # it would date a message from the future, whose window then begins anew

my $node = with_clock(sub { new_node('clock_steps', settings => "queen.hotlist_reseed_interval = 0\n" . clock_settings()) });
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $popped = sub { return $sql->("SELECT count(*) FROM queen.pop('$_[0]', auto_ack => true)") };
my $next = sub { return $sql->("SELECT next_at FROM queen.list_cron_rules('rules') WHERE timer_key = '$_[0]'") };
my $is_within = sub { return "SELECT next_at <= clock_timestamp() + '$_[1]' FROM queen.list_cron_rules('rules') WHERE timer_key = '$_[0]'" };

# Wait for two more messages of the rule that is due each second.
sub ticks
{
	my $count = "(SELECT count(*) FROM queen.peek('ticks', max_messages => 10000))";
	my $before = $sql->("SELECT $count");

	wait_for_sql($node, "SELECT $count >= $before + 2", $_[0]);
	pass($_[0]);
}

# Begin half an hour after the daily rule's time.
set_clock($sql->("SELECT round(extract(epoch FROM date_trunc('day', now(), 'UTC') + interval '36.5 h' - now()))"));
$sql->(q{SELECT queen.create_queue('ticks'), queen.declare_cron('ticks', 'tick', '@every 1s', '1');
	SELECT queen.declare_cron('rules', k, rule, '1')
	FROM (VALUES ('daily', '0 12 * * *'), ('minutes', '*/5 * * * *'), ('every', '@every 10m'), ('locked', '@every 10m')) v (k, rule);
	SELECT queen.create_queue('window', options => '{"window_buffer": "1 min"}'), queen.push('window', '1');
	SELECT queen.create_queue('failed', options => '{"retry_delay": 0}'), queen.subscribe('failed', 'default'), queen.push('failed', '1');
	SELECT queen.create_queue('job', 'work', '{"retry_delay": 0}'), queen.enqueue('job', '1');
	BEGIN; SELECT queen.pop('failed'), queen.dequeue('job'); ROLLBACK});
# wake the pulse, which would notice that step only within a minute
$node->reload;
ticks('the rules run');
my $daily = $next->('daily');
my $holder = background($node);
$holder->query_safe("BEGIN; SELECT FROM queen.log_timer_rules WHERE timer_key = 'locked' FOR UPDATE");

advance_clock(-3600, 'wall');
ticks('a rule for each second goes on when the clock is set back an hour');
is($sql->($is_within->('every', '10 min') . ';' . $is_within->('minutes', '5 min')), "t\nt", 'so do others that follow elapsed time');
is($next->('daily'), $daily, 'a time of the day is not repeated');
$holder->quit;
advance_clock(5);
wait_for_sql($node, $is_within->('locked', '10 min'), 'the locked rule');
pass('a rule that was locked follows later');
is($popped->('window'), 1, 'a window does not last longer');
is($popped->('failed') . $sql->("SELECT count(*) FROM queen.dequeue('job')"), '11', 'nor does the delay after a rollback');

$node->stop;
advance_clock(-365 * 86400, 'wall');
with_clock(sub { $node->start });
ticks('rules go on after a restart with a clock that is a year behind');
is($sql->($is_within->('daily', '1 day')), 't', 'daily ones, too');
is($sql->('SELECT count(*) FROM queen.verify()'), 0, 'rules and their occurrences agree');

# ---- forward ----

$sql->(q{SELECT queen.create_queue('retry', options => '{"retry_delay": "12 h"}'), queen.push('retry', '1');
	SELECT queen.nack(lease) FROM queen.pop('retry'); SELECT queen.pop('retry')});
advance_clock(13 * 3600, 'wall');
# the keeper looks at the clock once a minute
advance_clock(60);
$node->reload;
wait_until(sub { $popped->('retry') }, 'the retry');
pass('a retry is delivered when the clock is set past its time');

check_log($node);
done_testing();
