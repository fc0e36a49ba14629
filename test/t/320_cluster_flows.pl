# Handlers in a cluster: see test/cluster/flows.py, which prints TAP.
# tier: long
use strict;
use warnings;

use FindBin;

exec '/usr/bin/python3', '-B', "$FindBin::RealBin/../cluster/flows.py" or die "could not run python3: $!";
