# Several servers: see test/cluster/addresses.py, which prints TAP.
# tier: long
use strict;
use warnings;

use FindBin;

exec '/usr/bin/python3', '-B', "$FindBin::RealBin/../cluster/addresses.py" or die "could not run python3: $!";
