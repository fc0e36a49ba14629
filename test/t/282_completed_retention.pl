# completed_retention counts from the last group's completion.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use Queen;
use Sleep;
use Test::More;

my ($node, $session) = start_sleepy_node('completions');
my $hour = 3600;

sub push_to { ask("SELECT queen.push('$_[0]', '1')") for 1 .. $_[1] }
sub complete { ask("SELECT queen.subscribe('$_[0]', '$_[1]'); SELECT queen.ack(lease) FROM queen.pop('$_[0]', '$_[1]', 1)") }

# The launcher logs each step of the clock.
my $logged = 0;
sub notice_clock
{
	advance_clock(6);
	ask('SELECT pg_reload_conf()');
	$logged = $node->wait_for_log(qr/clock has jumped \w+ by \d{8} s/, $logged);
}

sub kept_after
{
	my ($queue, $hours) = @_;

	advance_clock($hours * $hour);
	return ask("CALL queen.maintain(); SELECT count(*) FROM queen.peek('$queue', max_messages => 1000)");
}

ask(q{SELECT queen.create_queue('asleep', options => '{"completed_retention": "20 min"}')});
push_to('asleep', 1);
pass_time($hour);
complete('asleep', 'a');
fall_asleep();
is(ask('SELECT count(*) FROM queen.log_segments'), 1, 'the keeper keeps an old message that was just completed');
pass_time(1200);
ok(eventually('SELECT count(*) = 0 FROM queen.log_segments'), 'and wakes up to delete it');
ask('ALTER SYSTEM SET queen.maintain_interval = 0; SELECT pg_reload_conf()');

push_to('late', 2);
complete('late', $_) for qw(a a b);
is(kept_after('late', 48), 1, 'a group is two days behind');
complete('late', 'b');
is(kept_after('late', 23), 1, 'it still has a day to replay');
ask(q{SELECT queen.seek('late', 'b', 1, 'Default')});
complete('late', 'b');
is(kept_after('late', 23), 1, 'and another after the replay');
ask(q{SELECT queen.subscribe('late', 'new', 'latest'); SELECT queen.subscribe('late', 'timed', now()::text)});
push_to('late', 1);
complete('late', $_) for qw(new timed);
is(kept_after('late', 2), 1, 'groups that start after a message do not keep it');

ask(q{SELECT queen.create_queue('busy', options => '{"completed_retention": "2 h"}')});
push_to('busy', 60);
for (1 .. 60)
{
	advance_clock($hour / 12);
	complete('busy', 'a');
}
like(kept_after('busy', 0), qr/^2[4-7]$/, 'a busy partition keeps two hours of completions, and at most an eighth more');

push_to('ahead', 1);
set_clock(365 * 24 * $hour);
complete('ahead', 'a');
notice_clock();
set_clock(0);
notice_clock();
is(kept_after('ahead', 23) . kept_after('ahead', 2), '10', 'a completion in the future counts from the correction of the clock');

my $seeker = background($node);
push_to('sought', 1);
ask(q{SELECT queen.subscribe('sought', 'a', now()::text)});
$seeker->query_safe(q{BEGIN; SELECT queen.seek('sought', 'a', 0)});
is(kept_after('sought', 25), 1, "an uncommitted seek to before a group's start keeps its messages");
$seeker->query_safe('ROLLBACK');
is(kept_after('sought', 0), 0, 'until it rolls back');

$_->quit for $session, $seeker;
check_log($node);
done_testing();
