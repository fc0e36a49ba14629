# Several servers: see test/cluster/idling.py, which prints TAP.
# tier: long
use strict;
use warnings;

use FindBin;

exec '/usr/bin/python3', '-B', "$FindBin::RealBin/../cluster/idling.py" or die "could not run python3: $!";
