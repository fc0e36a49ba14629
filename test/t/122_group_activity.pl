# A group that is in use neither expires nor loses its messages, however its pops end.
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

turn_off(qw(cleanup));    # the test runs it by hand

my $node = with_clock(sub { new_node('group_activity', settings => "queen.databases = 'none'\n" . clock_settings()) });
my $session = background($node);
my $sql = sub { return $session->query_safe($_[0]) };
my $groups = sub { return $sql->("CALL queen.maintain(); SELECT string_agg(consumer_group, ' ') FROM queen.list_groups('$_[0]')") };
my $kept = sub { return $sql->("CALL queen.maintain(); SELECT count(*) FROM queen.peek('$_[0]')") };

sub restart
{
	my ($downtime) = @_;

	$session->quit;
	$node->stop('immediate');
	advance_clock($downtime);
	with_clock(sub { $node->start });
	$session = background($node);
}

# From here on, only the test lets time pass.
stop_clock();

# ---- expires ----

my %uses = (
	rollback => "BEGIN; SELECT queen.pop('e', 'rollback'); ROLLBACK",
	savepoint => "BEGIN; SAVEPOINT s; SELECT queen.pop('e', 'savepoint'); ROLLBACK TO s; COMMIT",
	paused => "BEGIN; SELECT queen.pop('e', 'paused'); ROLLBACK",
	subscribe => "BEGIN; SELECT queen.subscribe('e', 'subscribe'); ROLLBACK");
my $used = join(' ', sort keys %uses);

$sql->("SELECT queen.subscribe('e', '$_', 'latest', expires => '2 min')") foreach 'idle', keys %uses;
$sql->("SELECT queen.pause('e', 'paused')");
foreach (1 .. 3)
{
	advance_clock(100);
	$sql->($_) foreach values %uses;
}
is($groups->('e'), $used, 'pops that roll back keep a group');
is($sql->("SELECT bool_and(active_at > clock_timestamp() - interval '1 min') FROM queen.list_groups('e')"), 't', 'the clean-up saves them in active_at');
advance_clock(100);
$sql->($_) foreach values %uses;
restart(100);
is($groups->('e'), $used, 'those that a crash has lost count, too');
advance_clock(121);
is($groups->('e'), '', 'without pops after the start, the groups expire');

$sql->("SELECT queen.subscribe('e', 'old', expires => '1 day')");
restart(2 * 86400);
is($groups->('e'), 'old', 'after an outage, consumers have time to come back');
advance_clock(301);
is($groups->('e'), '', 'but only five minutes');

# ---- group_expiry, shorter than the precision of active_at ----

foreach my $end ('COMMIT', 'ROLLBACK')
{
	$sql->(qq{SELECT queen.create_queue('$end', options => '{"group_expiry": "10 s", "completed_retention": 0}');
		SELECT queen.subscribe('$end', 'g'), queen.push('$end', '1')});
	foreach (1 .. 3)
	{
		advance_clock(8);
		$sql->("BEGIN; SELECT queen.pop('$end', 'g', partition => 'another'); $end");
	}
	advance_clock(9);
	is($kept->($end), 1, "empty pops keep the group's messages, with $end");
	restart(5) if $end eq 'ROLLBACK';
	is($kept->($end), 1, 'also across a restart') if $end eq 'ROLLBACK';
	advance_clock($end eq 'ROLLBACK' ? 60 : 2);
	is($kept->($end), 0, 'until group_expiry has passed');
}

$sql->(q{SELECT queen.create_queue(q, options => '{"group_expiry": "10 s", "completed_retention": 0, "delayed_processing": "1 day"}'),
	queen.subscribe(q, 'g'), queen.push(q, '1') FROM unnest('{pop, wait}'::text[]) q;
	SELECT queen.pop('wait', 'g')});
my $asleep = "backend_type = 'client backend' AND wait_event_type = 'Extension'";
my @waiters = map { background($node) } 1 .. 2;
$waiters[0]->query_until(qr/go/, "\\echo go\nSELECT queen.pop('pop', 'g', wait => '1 h');\n");
$waiters[1]->query_until(qr/go/, "\\echo go\nCALL queen.wait('wait', 'g', timeout => '1 h');\n");
wait_for_sql($node, "SELECT count(*) = 2 FROM pg_stat_activity WHERE $asleep", 'consumers to sleep');
advance_clock(15);
is($kept->('pop') . $kept->('wait'), '11', 'a waiting consumer keeps them, too');
$sql->("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE $asleep");
$_->quit foreach @waiters, $session;

resume_clock();
check_log($node);
done_testing();
