# Several servers: see test/cluster/fencing.py, which prints TAP.
# tier: long
use strict;
use warnings;

use FindBin;

exec '/usr/bin/python3', '-B', "$FindBin::RealBin/../cluster/fencing.py" or die "could not run python3: $!";
