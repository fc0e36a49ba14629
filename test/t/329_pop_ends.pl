# A pop ends even if its ring names the same candidates again and again, and none of them has a message for it.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = with_clock(sub { new_node('pop_ends', settings => clock_settings() . "queen.hotlist_size = 1MB\nqueen.hotlist_idle_sweep_interval = 0\n") });

sub sql { return $node->safe_psql('postgres', $_[0], timeout => $PostgreSQL::Test::Utils::timeout_default); }
sub ring { return sql("SELECT $_[1] FROM queen.pg_stat_queen_hotlist WHERE queue = '$_[0]'"); }
sub take { return sql("SELECT count(*) FROM queen.pop('$_[0]', max_messages => 1000, max_partitions => 1000)"); }

foreach my $queue (qw(held wide))
{
	sql(qq{SELECT queen.create_queue('$queue', options => '{"lease_time": "12 h"}'); SELECT queen.subscribe('$queue', 'default')});
	take($queue);
}

# ---- one shard is full while others have room, so that a walk seems worthwhile and never completes

my $pushed = 0;

while ($pushed < 20000 && ring('wide', 'dropped') == 0)
{
	sql("SELECT count(queen.push('wide', '0', 'p' || $pushed + n)) FROM generate_series(1, 50) n");
	$pushed += 50;
}
is(ring('wide', 'owes'), 'incomplete', 'a ring lacks partitions, and has room for others');

my ($taken, $last) = (0, 1);

$taken += $last = take('wide') while $last > 0;
is($taken, $pushed, 'pops lease every partition, and then come back empty');

my $walks = ring('wide', 'reseeds');

is(sql(q{SELECT count(*) FROM queen.pop('wide', wait => '1 s')}), 0, 'a pop that waits gets nothing');
cmp_ok(ring('wide', 'reseeds') - $walks, '<=', 1, '... and does not spend its wait on walks');

# ---- each candidate is due again before the next is taken, as with very many of them

$node->stop;
with_clock(sub { $node->start });
take('held');

my $holder = background($node);

sql(q{SELECT queen.push('held', '0', 'p')});
$holder->query_safe(q{BEGIN; SELECT count(*) FROM queen.pop('held', partition => 'p')});
tick_clock(1, 'monotonic');
is(take('held'), 0, 'a pop does not last as long as the transaction that has locked a partition');
cmp_ok(ring('held', 'locked'), '>', 1, '... although it met that partition repeatedly');
stop_clock('monotonic');
$holder->query_safe('ROLLBACK');
$holder->quit;
advance_clock(1);
is(take('held'), 1, '... which is delivered after the rollback');

check_log($node);
done_testing();
