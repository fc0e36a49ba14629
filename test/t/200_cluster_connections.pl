# Several servers: see test/cluster/connections.py, which prints TAP.
# tier: long
use strict;
use warnings;

use FindBin;

exec '/usr/bin/python3', '-B', "$FindBin::RealBin/../cluster/connections.py" or die "could not run python3: $!";
