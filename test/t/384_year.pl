# On default settings, a year destroys no waiting job, unread event or dead letter, nor does it in a restored dump.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;
use Year;

# the test fires the timers and cleans up, so that it knows when both have happened
my $node = with_clock(sub { new_node('year', settings => clock_settings() . "queen.databases = none\n") });
my $dump = PostgreSQL::Test::Utils::tempdir . '/dump';

fill_waiting_work($node);
system_or_bail('pg_dump', '-Fc', '-f', $dump, $node->connstr('postgres'));
restore_copy($node, $dump, 'restored');
let_a_year_pass($node, qw(postgres restored));
foreach my $database (qw(postgres restored))
{
	check_chosen_ends($node, $database, $database);
	check_waiting_work($node, $database, $database);
}

check_log($node);
$node->stop;
done_testing();
