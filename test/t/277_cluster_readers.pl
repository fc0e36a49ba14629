# Readers, types and causes through a proxy: see test/cluster/readers.py, which prints TAP.
# tier: long
use strict;
use warnings;

use FindBin;

exec '/usr/bin/python3', '-B', "$FindBin::RealBin/../cluster/readers.py" or die "could not run python3: $!";
