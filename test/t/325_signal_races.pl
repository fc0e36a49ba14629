# Signals beside open transactions: several waits, a second wait, and a key. wait_job beside a commit that is not on disk.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Flows;
use Queen;
use Test::More;

# the WAL writer must not do what wait_job has to
my $node = new_node('signal_races', settings => "wal_writer_delay = 10s\nclient_min_messages = warning\n");
my ($main, $other) = map { background($node) } 1, 2;
my $other_pid = $other->query_safe('SELECT pg_backend_pid()');

sub sql { return $main->query_safe($_[0]); }
sub await { my ($condition) = @_; return wait_until(sub { sql("SELECT $condition") eq 't' }, $condition); }
sub awaiting { return "SELECT outcome FROM queen.await_step(id('$_[0]'), receipt('$_[0]'), '$_[1]', NULL, '$_[2]')"; }

# Runs the query in the other session, where it must wait for this one's commit.
sub after_commit
{
	$other->query_until(qr/started\r?\n/, "\\echo started\nSELECT $_[0] AS answer \\gset\n");
	await("EXISTS (SELECT FROM pg_locks WHERE pid = $other_pid AND NOT granted)");
	sql('COMMIT');
	return $other->query_safe(q{SELECT :'answer'});
}

sql(flow_helpers());

my $two_waits = '{"also": [{"step": "approval"}]}';

sql(q{CALL flow('beginning'); CALL take('beginning'); BEGIN;} . awaiting('beginning', 'reply', $two_waits));
is(after_commit(q{signal('beginning')}) . ' ' . sql(q{SELECT state('beginning')}), 'signalled ready', 'a signal follows the beginning of any wait');

sql(q{CALL flow('locked'); CALL take('locked');} . awaiting('locked', 'reply', $two_waits));
$other->query_safe(q{BEGIN; SELECT FROM queen.messages WHERE message_id = id('locked') FOR UPDATE});
is(sql(q{SELECT signal('locked'); SELECT state('locked')}), "signalled\nwaiting", 'a signal does not wait for a locked job');
$other->query_safe('COMMIT');
ok(await(q{state('locked') = 'ready'}), 'which wakes afterwards, although its row names another wait');

sql(q{CALL flow('busy'); CALL take('busy')});
$other->query_safe(q{BEGIN; SELECT signal('busy')});
is(sql(awaiting('busy', 'reply', $two_waits)), 'waiting', 'waits begin beside an open signal');
$other->query_safe('COMMIT');
ok(await(q{state('busy') = 'ready'}), 'and end with it');

sql(q{CALL flow('again'); CALL take('again'); SELECT await('again', '0'); BEGIN;} . awaiting('again', 'approval', '{"round": 2}'));
is(after_commit(q{signal('again')}) . ' ' . sql(q{SELECT state('again')}), 'signalled ready', 'a signal finds a second wait that is beginning');

sql(q{SELECT queen.declare_queue('orders', 'work'); BEGIN; SELECT queen.enqueue('orders', '17', dedup_key => 'order-17')});
is(after_commit(q{queen.signal_by_key('orders', 'order-17', 'approval')}), 'signalled', 'and a key whose job is being added');
sql(q{SELECT queen.complete(message_id, receipt) FROM queen.dequeue('orders'); BEGIN; SELECT queen.enqueue('orders', '17', dedup_key => 'order-17')});
is(after_commit(q{queen.signal_by_key('orders', 'order-17', 'approval')}), 'signalled', 'also if a finished job had that key');

foreach my $round (1 .. 3)
{
	sql("CALL flow('done$round')");

	my $before_commit = $other->query_safe("SET synchronous_commit = off; BEGIN; CALL take('done$round');
		SELECT pg_current_wal_insert_lsn() WHERE queen.complete(id('done$round'), receipt('done$round')); COMMIT");

	sql("SELECT id('done$round') AS id \\gset\nCALL queen.wait_job('done$round', :'id')");
	is(sql("SELECT pg_current_wal_flush_lsn() > '$before_commit'"), 't', 'what wait_job returns is on disk');
}

sql(q{SELECT id('done1') AS id \gset});
is(sql(q{SELECT FROM pg_switch_wal(); CALL queen.wait_job('done1', :'id')}), 'absent||', 'also at the start of a WAL segment');

$_->quit foreach $main, $other;
check_log($node);
done_testing();
