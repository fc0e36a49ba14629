# A database with many partitions keeps its keeper when it is idle. That skips collections, and the statistics stay true.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Queen;
use Sleep;
use Test::More;

my ($node, $session) = start_sleepy_node('idle', 'max_prepared_transactions = 1');
my $interval = 16;

sub gauge { return ask("SELECT sum($_[0]) FROM queen.pg_stat_queen_queues WHERE queue = '$_[1]'") }

# The collections that are made in so many intervals.
sub collections
{
	my $attempts = 'SELECT attempts FROM queen.pg_stat_queen_collector';
	my $before = ask($attempts);

	pass_time($interval) foreach 1 .. $_[0];
	return ask($attempts) - $before;
}

ask(q{SELECT count(queen.push('events', '1', n::text)) FROM generate_series(1, 5000) n;
	SELECT count(queen.enqueue('jobs', '1')) FROM generate_series(1, 4);
	SELECT queen.dequeue('jobs', visibility => interval '1 h' / 2 + n * interval '1 min') FROM generate_series(1, 4) n});
collections(12);
cmp_ok(collections(8), '<=', 3, 'most collections are skipped');
foreach my $step (1 .. 4)
{
	my $before = ask('SELECT now()');

	pass_time($interval);
	is(ask("SELECT collected_at > '$before' FROM queen.pg_stat_queen_collector"), 't', "the statistics are current after interval $step");
}

my $leases = q{SELECT count(*) FROM queen.messages WHERE visible_at > (SELECT collected_at FROM queen.pg_stat_queen_collector)};
my @wrong;

pass_time(ask(q{SELECT extract(epoch FROM min(visible_at) - now()) - 60 FROM queen.messages}));
foreach (1 .. 17)
{
	pass_time($interval);
	push @wrong, $_ if gauge('in_flight', 'jobs') != ask($leases);
}
is("@wrong", '', 'each lease that ends shows in the next interval');
is(gauge('ready', 'jobs'), 4, 'until all jobs are ready');

# With this setting, the database is idle again when the next collection is due.
ask(q{ALTER SYSTEM SET queen.sleep_after = 1; SELECT pg_reload_conf()});
collections(8);
wait_until(sub { collections(1) }, 'a collection');
ask(q{SELECT queen.purge_queue('jobs')});
pass_time($interval);
is(gauge('ready', 'jobs'), 0, 'a change shows in the next interval');

ask(q{BEGIN; SELECT count(queen.push('events', '1', n::text)) FROM generate_series(500, 5000, 1000) n; PREPARE TRANSACTION 'late'});
collections(4);
ask(q{COMMIT PREPARED 'late'});
collections(7);
is(gauge('messages', 'events'), 5005, 'prepared pushes show after one rotation through the partitions');

ask(q{SELECT count(queen.schedule('events', n::text, '1', delay => '1 day')) FROM generate_series(1, 50000) n});
collections(2);
cmp_ok(collections(4), '>=', 4, 'none is skipped while a table takes several to count');

$session->quit;
check_log($node);
done_testing();
