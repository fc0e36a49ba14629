# Several servers: see test/cluster/update.py, which prints TAP.
# tier: long
use strict;
use warnings;

use FindBin;

exec '/usr/bin/python3', '-B', "$FindBin::RealBin/../cluster/update.py", '1.3' or die "could not run python3: $!";
