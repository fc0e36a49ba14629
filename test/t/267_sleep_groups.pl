# Consumers that wait in a sleeping database are recorded as active, by a keeper only if they cannot do it themselves.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Queen;
use Sleep;
use Test::More;

my ($node, $session) = start_sleepy_node('sleep_groups');
my $keeper_is_due = q{SELECT bool_or(pid IS NOT NULL OR next_start < now() + '10 min') FROM queen.pg_stat_queen_workers WHERE worker = 'keeper'};

sub is_active { return "SELECT active_at > now() - interval '3 min' FROM queen.log_groups WHERE name = '$_[0]'" }

ask(q{SELECT queen.create_queue('log'); SELECT queen.subscribe('log', g) FROM unnest('{one, any, pop, undone}'::text[]) g});
fall_asleep();
pass_time(600);
fall_asleep();

ask(q{CALL queen.wait('log', 'one', '10 ms')});
ask(q{CALL queen.wait_any('{log}', '{any}', '10 ms')});
is(join('', map { ask(is_active($_)) } qw(one any pop)), 'ttf', 'wait and wait_any record their groups');
is(ask($keeper_is_due), 'f', '... and need no keeper');

ask(q{BEGIN; SELECT count(*) FROM queen.pop('log', 'undone'); ROLLBACK});
pass_time(61);
eventually(is_active('undone'));
pass('a keeper records a pop that was rolled back');
fall_asleep();

my $waiter = background($node);
$waiter->query_until(qr/sent/, "\\echo sent\nSELECT count(*) FROM queen.pop('log', 'pop', wait => '1 h');\n");
eventually($keeper_is_due);
pass_time(61);
eventually(is_active('pop'));
pass('... and one that waits');

ask(q{SELECT queen.push('log', '1')});
$_->quit foreach $waiter, $session;
$node->stop;
check_log($node);
done_testing;
