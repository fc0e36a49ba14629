# Several servers: see test/cluster/problems.py, which prints TAP.
# tier: more
use strict;
use warnings;

use FindBin;

exec '/usr/bin/python3', '-B', "$FindBin::RealBin/../cluster/problems.py" or die "could not run python3: $!";
