# Clock.pm: a wall clock that a test can set, for the servers that it starts within with_clock.
package Clock;

use strict;
use warnings;

use Exporter 'import';
use PostgreSQL::Test::Utils;

our @EXPORT = qw(with_clock set_clock);

my $dir;

# gettimeofday plus an offset in seconds, from a file that all processes of the server share.
sub build
{
	$dir = PostgreSQL::Test::Utils::tempdir;
	append_to_file("$dir/clock.c", <<'C');
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <sys/time.h>

int gettimeofday(struct timeval *restrict tv, void *restrict tz)
{
	static const volatile long *offset;
	struct timespec now;

	(void) tz;
	if (offset == NULL)
	{
		offset = mmap(NULL, sizeof(long), PROT_READ, MAP_SHARED, open(getenv("CLOCK_OFFSET"), O_RDONLY), 0);
		if (offset == MAP_FAILED)
			abort();
	}
	clock_gettime(CLOCK_REALTIME, &now);
	tv->tv_sec = now.tv_sec + *offset;
	tv->tv_usec = now.tv_nsec / 1000;
	return 0;
}
C
	append_to_file("$dir/offset", pack('q', 0));
	system_or_bail('cc', '-shared', '-fPIC', '-o', "$dir/clock.so", "$dir/clock.c");
}

# Call a function that starts a server, and return its result. After a restart, the server has the real clock.
sub with_clock
{
	my ($start) = @_;

	build() unless defined $dir;
	local $ENV{CLOCK_OFFSET} = "$dir/offset";
	local $ENV{LD_PRELOAD} = "$dir/clock.so";
	return $start->();
}

# Set the clock so many seconds ahead of the real one.
sub set_clock
{
	my ($seconds) = @_;

	open(my $file, '+<', "$dir/offset") or die $!;
	syswrite($file, pack('q', $seconds));
	close($file);
}

1;
