# Clock.pm: clocks that a test can set, stop and advance, for the servers that it starts within with_clock.
#
# A server has two clocks. Leases, delays, timers and the server's own timeouts go by 'wall'; the schedules of workers,
# the deadlines of waiting consumers and rates go by 'monotonic'. Functions that take their names default to both.
#
# Sleeps still take real time. A process that finds its time has not come sleeps again, and one that is asleep notices
# that a clock was advanced only when it wakes.
package Clock;

use strict;
use warnings;

use Exporter 'import';
use File::Basename;
use PostgreSQL::Test::Utils;

our @EXPORT = qw(with_clock clock_settings set_clock advance_clock stop_clock tick_clock resume_clock);

my $dir;
my %position = (wall => 0, monotonic => 24);    # of each struct clock in the file
my %advanced = (wall => 0, monotonic => 0);
my $wall_offset = 0;

sub build
{
	$dir = PostgreSQL::Test::Utils::tempdir;
	append_to_file("$dir/clocks", pack('q6', (0) x 6));
	system_or_bail('cc', '-O2', '-shared', '-fPIC', '-o', "$dir/clock.so", dirname(__FILE__) . '/../clock.c', '-ldl');
}

sub store
{
	my ($position, $value) = @_;

	open(my $file, '+<', "$dir/clocks") or die $!;
	sysseek($file, $position, 0);
	syswrite($file, pack('q', $value));
	close($file);
}

sub store_offset
{
	my ($clock) = @_;

	store($position{$clock}, 1e6 * ($advanced{$clock} + ($clock eq 'wall' ? $wall_offset : 0)));
}

sub named { return @_ ? @_ : qw(monotonic wall) }

# Call a function that starts a server, and return its result. A server that is restarted outside of it has the real clocks.
sub with_clock
{
	my ($start) = @_;

	build() unless defined $dir;
	local $ENV{CLOCK_FILE} = "$dir/clocks";
	local $ENV{LD_PRELOAD} = "$dir/clock.so";
	return $start->();
}

# Lines for postgresql.conf that a test needs to control the monotonic clock: newer servers would read the processor's counter.
sub clock_settings
{
	my ($settings) = run_command([ 'postgres', '--describe-config' ]);

	return $settings =~ /^timing_clock_source\t/m ? "timing_clock_source = system\n" : '';
}

# Set the wall clock so many seconds ahead of where it would be otherwise.
sub set_clock
{
	($wall_offset) = @_;
	store_offset('wall');
}

# Let so many seconds pass at once.
sub advance_clock
{
	my ($seconds, @clocks) = @_;

	foreach my $clock (named(@clocks))
	{
		$advanced{$clock} += $seconds;
		store_offset($clock);
	}
}

# A stopped clock gains a microsecond each time it is read, so that events keep their order. While the wall clock is
# stopped, pg_sleep, statement_timeout and lock_timeout do not end either.
sub stop_clock
{
	tick_clock(1e-6, @_);
}

# Stop a clock with a larger gain, so that whatever the server times seems slow.
sub tick_clock
{
	my ($seconds, @clocks) = @_;

	store($position{$_} + 8, int(1e6 * $seconds + 0.5)) foreach named(@clocks);
}

# The clock makes up for the time that it was stopped.
sub resume_clock
{
	store($position{$_} + 8, 0) foreach named(@_);
}

1;
