# Pulse.pm: what the tests of timers use to keep in step with the pulse of database postgres.
#
# The pulse looks for timers every few seconds, even if nobody tells it of any. Tests stop the clocks (Clock.pm) to show
# that it was told.
package Pulse;

use strict;
use warnings;

use Clock;
use Exporter 'import';
use Queen;

our @EXPORT = qw(wait_for_pulse pulse_pid pulse_runs set_timers let_pulse_pass wake_pulse wait_for_alarm advance_to);

my $tasks = q{queen.pg_stat_queen_workers w WHERE worker = 'pulse' AND w.database = current_database()};

# Wait until the pulse of a database has looked for timers.
sub wait_for_pulse
{
	my ($node, $database) = @_;

	$node->poll_query_until($database // 'postgres', "SELECT runs > 0 FROM $tasks AND task = 'timers'") or die 'timed out: the pulse';
}

sub pulse_pid
{
	my ($node) = @_;

	return $node->safe_psql('postgres', "SELECT pid FROM $tasks LIMIT 1");
}

# How often the task "timers" has run, and the task "wake", which runs whenever the latch is set.
sub pulse_runs
{
	my ($node) = @_;

	return split /\n/, $node->safe_psql('postgres', "SELECT runs FROM $tasks AND task <> 'flows' ORDER BY task");
}

# Set queen.timers and any other settings, and wait until the pulse of each database has run with the new value.
sub set_timers
{
	my ($node, $value, @others) = @_;
	my $before = $node->safe_psql('postgres',
		join('', map { "ALTER SYSTEM SET $_; " } @others, "queen.timers = $value") . 'SELECT clock_timestamp(); DO $$ BEGIN PERFORM pg_reload_conf(); END $$');

	wait_for_sql($node, "SELECT bool_and(last_run > '$before' AND isfinite(next_run) = '$value') FROM queen.pg_stat_queen_workers WHERE worker = 'pulse' AND task = 'timers'",
		"queen.timers = $value");
}

# Have the pulse fire a sentinel and go back to sleep. By then it has tried every timer that was due.
sub let_pulse_pass
{
	my ($node) = @_;

	$node->safe_psql('postgres', q{SELECT queen.schedule('sentinel', 'k', '1', delay => '-1 hour')});
	# the snapshot is taken before pg_stat_activity is read
	wait_for_sql($node, q{SELECT NOT EXISTS (SELECT FROM queen.log_timers WHERE queue = 'sentinel') AND state = 'idle' AND wait_event_type = 'Extension'
		FROM pg_stat_activity WHERE backend_type = 'queen pulse' AND datname = current_database()}, 'the sentinel');
}

# Set the latch of the pulse, and wait until it has run the tasks that were due. This does not make "timers" due.
sub wake_pulse
{
	my ($node) = @_;
	my $pid = pulse_pid($node);

	# tasks take turns, so the other one has its chance between two runs of "wake"
	foreach (1 .. 2)
	{
		my $before = $node->safe_psql('postgres', 'SELECT clock_timestamp()');

		kill 'USR1', $pid;
		wait_for_sql($node, "SELECT last_run > '$before' FROM $tasks AND task = 'wake'", 'the pulse to wake');
	}
}

# With the clocks stopped, wait until the pulse plans to run at a given time.
sub wait_for_alarm
{
	my ($node, $time) = @_;

	wait_for_sql($node, "SELECT abs(extract(epoch FROM next_run - '$time')) < 0.05 FROM $tasks AND task = 'timers'", "the pulse to sleep until $time");
}

# Advance the clocks to so many seconds after a given time.
sub advance_to
{
	my ($node, $time, $seconds) = @_;

	advance_clock($seconds + $node->safe_psql('postgres', "SELECT extract(epoch FROM '$time' - clock_timestamp())"));
}

1;
