# Handlers in a cluster: see test/cluster/handlers.py, which prints TAP.
# tier: long
use strict;
use warnings;

use FindBin;

exec '/usr/bin/python3', '-B', "$FindBin::RealBin/../cluster/handlers.py" or die "could not run python3: $!";
