# Caches that are too small lose nothing, and are a problem for as long as they are.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = with_clock(sub {
	new_node('caches', settings => clock_settings() . "queen.partition_cache_size = 64kB\nqueen.hotlist_size = 1MB\nqueen.hotlist_idle_sweep_interval = 0\nqueen.timers = off\n");
});
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $problems = q{SELECT code, hint FROM queen.list_problems() WHERE code ~ '_full$'};
my $push = sub { $sql->("SELECT queen.push('wide', '1', partition => 'p' || i) FROM generate_series($_[0], $_[1]) i;" x 2) };
my $pop = sub { return $sql->("SELECT FROM queen.push('log', '1'); SELECT count(*) FROM generate_series(1, $_[0]) i, queen.pop('log', 'g' || i, 10, auto_ack => true)") };

# ---- about 750 partitions fit

foreach my $first (1, 676, 1351, 2026)
{
	advance_clock(301);
	$push->($first, $first + 674);
}
is($sql->($problems), '', 'partitions that are no longer used make way');
$push->(1, 2700);
like($sql->($problems), qr/^partition_cache_full\|Increase queen.partition_cache_size/, 'more partitions are in use than fit');
check_partitions($node);
advance_clock(301);
is($sql->($problems), '', '... and then no longer');

# ---- the text of names has 3 kB, so these overwrite each other, and one is often the beginning of another

$sql->(q{SELECT queen.push('long', to_jsonb(name), name) FROM generate_series(1, 255) i, repeat('x', i) name}) foreach 1 .. 3;
is($sql->(q{SELECT count(*) FROM queen.pop('long', 'g', 1000, max_partitions => 1000) WHERE to_jsonb(partition) = message}),
	3 * 255, 'each message is delivered with the name of its partition');

# ---- about 150 groups fit

$sql->(q{SELECT queen.subscribe('log', 'g' || i) FROM generate_series(1, 200) i});
is($pop->(200) + $pop->(200), 400, 'more groups than fit get their messages');
like($sql->($problems), qr/^hotlist_full\|Increase queen.hotlist_size/, '... and are a problem');
advance_clock(301);
$pop->(50);
is($sql->($problems), '', '... until most of them are idle');

check_log($node);
$node->stop;
done_testing;
