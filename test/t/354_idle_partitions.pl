# Partitions that nobody uses cost neither a wake-up nor a collection a read of their rows.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Queen;
use Sleep;
use Test::More;

my ($node) = start_sleepy_node('idle_partitions');
my $keeper = q{SELECT DISTINCT pid FROM queen.pg_stat_queen_workers WHERE worker = 'keeper'};
my $group = q{SELECT ready || ' ' || in_flight FROM queen.pg_stat_queen_groups WHERE consumer_group = };

sub cursors_read
{
	ask('SELECT pg_stat_force_next_flush()');
	return ask(q{SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_all_tables WHERE relid = 'queen.log_cursors'::regclass});
}

sub shows
{
	my ($name, $expected, $what) = @_;

	pass_time(11) foreach 1 .. 2;
	is(ask("$group '$name'"), $expected, $what);
}

# its walks are not what is measured
ask(q{ALTER SYSTEM SET queen.hotlist_reseed_interval = 0; SELECT pg_reload_conf()});
ask(q{SELECT queen.subscribe('orders', 'g')});
ask(q{SELECT count(queen.push('orders', '1', 'p' || i)) FROM generate_series(1, 6000) i});
ask(q{SELECT count(*) FROM queen.pop('orders', 'g', 1000, max_partitions => 1000, auto_ack => true)}) foreach 1 .. 7;
shows('g', '0 0', 'the group has completed all partitions');

my $pid = ask($keeper);
pass_time(120) foreach 1 .. 2;
ask(q{SELECT queen.enqueue('mail', '1')});
pass_time(31);
is(ask($keeper), $pid || 'a pid', 'a large database keeps its keeper between changes');

my $before = cursors_read();
ask(q{SELECT queen.push('orders', '1', 'p7'), queen.push('orders', '1', 'p7'), queen.push('orders', '1', 'new')});
shows('g', '3 0', 'a collection sees pushes to a completed partition and to a new one');
my $lease = ask(q{SELECT lease FROM queen.pop('orders', 'g', 1, partition => 'p7', lease_time => '1h')});
shows('g', '2 1', '... and a lease');
ask("SELECT queen.ack('$lease')");
shows('g', '2 0', '... and its end');
cmp_ok(cursors_read() - $before, '<', 500, '... without reading the other cursors');

ask(q{SELECT queen.seek('orders', 'g', 0, 'p9')});
shows('g', '3 0', 'it sees a seek in a completed partition');
ask(q{SELECT queen.subscribe('orders', 'late')});
shows('late', '6003 0', '... and a new group');

pass_time(3600);
fall_asleep();
pass('after an idle hour, the database sleeps');

$node->stop;
check_log($node);
done_testing;
