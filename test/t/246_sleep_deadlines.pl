# A sleeping database is woken for everything that time brings, and by every way of changing it.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Queen;
use Sleep;
use Test::More;

my ($node, $session) = start_sleepy_node('deadlines', "max_prepared_transactions = 2\n");
my $take = sub { "SELECT queen.enqueue('q', '1'); SELECT queen.$_[0](message_id, receipt) FROM queen.dequeue('q')" };
my $none_in = sub { "SELECT count(*) = 0 FROM queen.$_[0]" };
my $ready = sub { "SELECT sum(ready) = $_[0] FROM queen.pg_stat_queen_queues WHERE queue = 'q'" };

# Each is due after ten minutes, long before a keeper would come without a reason.
foreach my $case (
	[ 'a job expires', work => '"on_expiry": "delete"', q{SELECT queen.enqueue('q', '1', ttl => '10 min')}, $none_in->('messages') ],
	[ 'a dead letter expires', work => '"dead_retention": "10 min"', $take->('fail'), $none_in->('dead_letters') ],
	[ 'history expires', work => '"keep_finished": "10 min"', $take->('complete'), $none_in->('finished_jobs') ],
	[ 'a lease of a job ends', work => '', q{SELECT queen.enqueue('q', '1'); SELECT queen.dequeue('q', 1, '10 min')}, $ready->(1) ],
	[ 'a lease of a partition ends', log => '', q{SELECT queen.push('q', '1'); SELECT queen.pop('q', lease_time => '10 min')}, $ready->(1) ],
	[ 'retention deletes', log => '"retention": "10 min"', q{SELECT queen.push('q', '1')}, $none_in->('log_segments') ],
	[   'retention deletes what a group has not completed', log => '"retention": "10 min", "completed_retention": 0',
		q{SELECT queen.subscribe('q', 'g'); SELECT queen.push('q', '1')}, $none_in->('log_segments') ],
	[ 'a dedup key expires', log => '"dedup_window": "10 min"', q{SELECT queen.push('q', '1', dedup_key => 'k')}, $none_in->('log_txns') ],
	[ 'a group expires', log => '', q{SELECT queen.subscribe('q', 'g', expires => '9 min')}, $none_in->('log_groups') ])
{
	my ($what, $kind, $options, $setup, $done) = @$case;

	ask("SELECT queen.create_queue('q', '$kind', '{$options}'); $setup");

	my $due = ask(q{SELECT now() + '10 min 1 s'});

	fall_asleep();
	is(ask($done), 'f', "$what: not before the database sleeps");
	pass_time(ask("SELECT extract(epoch FROM '$due' - now())"));
	ok(eventually($done, $what), $what);
	ask(q{SELECT queen.drop_queue('q')});
}

ask(q{SELECT queen.push('q', '1'); BEGIN; SELECT queen.push('q', '1'); PREPARE TRANSACTION 'p'});
fall_asleep();
ask(q{COMMIT PREPARED 'p'});
ok(eventually($ready->(2)), 'COMMIT PREPARED wakes it');

ask(q{SELECT queen.push('q', '1', delay => '1 day')});
fall_asleep();
ask('DELETE FROM queen.log_timers');
ok(eventually(q{SELECT timers = 0 FROM queen.pg_stat_queen_queues WHERE queue = 'q'}), 'SQL on its tables wakes it');

foreach my $case ([ log => 'push' ], [ work => 'enqueue' ])
{
	my ($kind, $call) = @$case;

	ask(qq{SELECT queen.create_queue('$kind', '$kind', '{"notify": true}')});
	fall_asleep();

	my $listener = background($node);

	$listener->query_safe('LISTEN ' . ask("SELECT queen.notify_channel('$kind')"));
	ask("SELECT queen.$call('$kind', '1')");
	ok(wait_until(sub { $listener->query('SELECT 1') =~ /Asynchronous notification/ }, 'a notification'), "the first $call after a sleep is notified");
	$listener->quit;
}

ask(q{ALTER SYSTEM SET queen.timers = off; SELECT pg_reload_conf(); SELECT queen.push('q', '1', delay => '10 min')});
fall_asleep();
pass_time(900);
ok(eventually(q{SELECT 'late_timers' IN (SELECT code FROM queen.list_problems())}), 'a timer becomes late in its sleep');
fall_asleep();
ask('ALTER SYSTEM RESET queen.timers; SELECT pg_reload_conf()');
ok(eventually($none_in->('log_timers')), 'a changed setting wakes it');

$session->quit;
check_log($node);
done_testing();
