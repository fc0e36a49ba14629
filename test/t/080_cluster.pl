# Several servers: see test/cluster/calls.py, which prints TAP.
# tier: long
use strict;
use warnings;

use FindBin;

exec '/usr/bin/python3', '-B', "$FindBin::RealBin/../cluster/calls.py" or die "could not run python3: $!";
