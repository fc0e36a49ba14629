# Several servers: see test/cluster/splits.py, which prints TAP.
# tier: long
# suite: tap_release
use strict;
use warnings;

use FindBin;

exec '/usr/bin/python3', '-B', "$FindBin::RealBin/../cluster/splits.py" or die "could not run python3: $!";
