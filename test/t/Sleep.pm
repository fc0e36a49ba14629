# Sleep.pm: a server with queen's default intervals, whose clocks a test moves until its databases sleep.
package Sleep;

use strict;
use warnings;

use Clock;
use Exporter 'import';
use Queen;

our @EXPORT = qw(start_sleepy_node ask eventually pass_time fall_asleep);

my $session;
my $workers = q{queen.pg_stat_queen_workers WHERE worker <> 'launcher'};

sub start_sleepy_node
{
	my ($name, $settings) = @_;
	my $node = with_clock(sub { new_node($name, settings => "autovacuum = off\n" . clock_settings() . ($settings // '')) });

	$session = background($node);
	return ($node, $session);
}

sub use_session { return $session = $_[0] }
sub ask { return $session->query_safe($_[0]) }

sub eventually
{
	my ($query, $what) = @_;

	return wait_until(sub { ask($query) eq 't' }, $what // $query);
}

# Returns when no worker is late, and none has a task that is due.
sub pass_time
{
	my ($seconds) = @_;

	advance_clock($seconds);

	my $since = ask('SELECT now()');

	wait_until(
		sub {
			kill 'USR1', split /\n/, ask('SELECT DISTINCT pid FROM queen.pg_stat_queen_workers WHERE pid IS NOT NULL');
			return ask("SELECT bool_and(CASE WHEN worker = 'launcher' THEN task <> 'turns' OR last_run > '$since'
				WHEN pid IS NULL THEN coalesce(next_start > clock_timestamp(), worker = 'pulse') ELSE (next_run > '$since') IS TRUE END)
				FROM queen.pg_stat_queen_workers") eq 't';
		},
		"the workers to catch up with $seconds s");
}

# Let time pass until only the launcher runs, and no worker is to start soon.
sub fall_asleep
{
	foreach (1 .. 12)
	{
		pass_time(31);
		# the pulse keeps coming until an idle process of handlers has noticed the time and exited
		wait_until(
			sub { !kill 'USR1', split /\n/, ask(q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'queen handler'}) },
			'the handlers to exit');
		return if ask("SELECT count(pid) = 0 AND min(next_start) > now() + '2 min' FROM $workers") eq 't';
	}
	die 'no sleep: ' . ask("SELECT DISTINCT database, worker, pid, next_start - now() FROM $workers");
}

1;
