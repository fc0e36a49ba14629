# Several servers: see test/cluster/update.py, which prints TAP.
# tier: long
# suite: tap_release
# releases: 1.1 1.2 1.3 1.4
use strict;
use warnings;

use FindBin;

exec '/usr/bin/python3', '-B', "$FindBin::RealBin/../cluster/update.py" or die "could not run python3: $!";
