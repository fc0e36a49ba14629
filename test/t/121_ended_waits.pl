# A message waits only as long as its reason lasts, and partitions take turns.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(cleanup));    # the test runs it by hand

my $node = new_node('ended_waits', settings => "queen.databases = 'none'\nqueen.hotlist_reseed_interval = 0\n");
my $session = background($node);
my $sql = sub { return $session->query_safe($_[0]) };
my $queues = 0;

$sql->(q{
	SET client_min_messages = error;
	CREATE TABLE held (lease uuid);
	CREATE FUNCTION held() RETURNS uuid LANGUAGE sql AS 'SELECT lease FROM held LIMIT 1';
	CREATE FUNCTION take(q text, auto_ack boolean DEFAULT false) RETURNS text LANGUAGE sql AS $$
		DELETE FROM held;
		WITH m AS (SELECT * FROM queen.pop(q, max_messages => 10, auto_ack => auto_ack)), i AS (INSERT INTO held SELECT lease FROM m)
		SELECT coalesce(string_agg(message::text, ',' ORDER BY msg_offset), 'none') FROM m $$});

# A new queue with the messages 1, 2 and 3.
sub queue
{
	my $q = 'q' . ++$queues;

	$sql->(qq{SELECT queen.create_queue('$q', options => '{"lease_time": "1 h", $_[0]}'); SELECT queen.subscribe('$q', 'default');
		SELECT queen.push_batch('$q', '[1, 2, 3]')});
	return $q;
}
sub take { return $sql->("SELECT take('$_[0]', " . ($_[1] ? 'true' : 'false') . ')') }
sub call { return $sql->("SELECT queen.$_[0]") }

foreach my $hotlist ('on', 'off')
{
	my $window = '"window_buffer": "1 h", "window_batch": 3, "retry_delay": 0';
	my $q;

	note "queen.hotlist = $hotlist";
	$sql->("SET queen.hotlist = $hotlist");

	# ---- a message waits for a window only once ----

	foreach my $auto_ack (0, 1)
	{
		take($q = queue($window));
		call('nack(held(), 1)');
		is(take($q, $auto_ack), '2', 'a retry does not wait for the window');
		call('ack(held())') unless $auto_ack;
		is(take($q, 1), '3', 'nor does the rest of its batch');
		call("push('$q', '4')");
		is(take($q), 'none', 'the next message does');
	}
	foreach my $end ('nack(held(), 1, dead => true)', 'ack(held(), 1), queen.release(held())')
	{
		take($q = queue($window));
		call($end);
		is(take($q), '3', "the rest is delivered after $end");
	}
	take($q = queue($window));
	call('nack(held(), 2)');
	take($q);
	call("ack(held()); SELECT queen.push('$q', '4')");
	is(take($q), 'none', 'a message that is pushed after a retry waits');

	$sql->("BEGIN; SELECT take('" . ($q = queue($window)) . "'); ROLLBACK");
	is(join(' ', map { take($q, 1) } 1 .. 3), '1 2 3', 'a batch that rolled back does not wait again');

	# ---- the message that holds up its partition goes away ----

	my %removals = (
		retention => q{UPDATE queen.log_segments SET created_at = created_at - interval '2 days'
			WHERE base_offset = 0 AND partition_id = (SELECT max(partition_id) FROM queen.log_partitions)},
		erase => q{CALL queen.erase('Q', matching => '$ < 4')},
		seek => q{SELECT queen.seek('Q', 'default', 3, partition => 'Default')},
		purge => q{SELECT queen.purge_queue('Q'); SELECT queen.push('Q', '4')});
	foreach my $removal (sort keys %removals)
	{
		foreach my $failure ("SELECT take('Q'); SELECT queen.nack(held())", "BEGIN; SELECT take('Q'); ROLLBACK")
		{
			my $how = "$removal after " . ($failure =~ /nack/ ? 'a nack' : 'a rollback');
			my $why;

			$q = queue('"retry_delay": "1 h", "retention": "1 day"');
			$why = "SELECT state, (SELECT count(*) FROM queen.pg_stat_queen_blocked WHERE queue = '$q') FROM queen.lag('$q', 'default')";
			$sql->($failure =~ s/Q/$q/gr);
			call("push('$q', '4')");
			# changes by SQL refill the hot-list, so they come before the pop that parks the partition
			$sql->($removals{$removal}) if $removal eq 'retention';
			is(take($q) . ' ' . $sql->($why), 'none blocked|1', "blocked before $how");
			$sql->($removal eq 'retention' ? 'CALL queen.maintain()' : $removals{$removal} =~ s/Q/$q/gr);
			is($sql->($why) . ' ' . take($q), 'ready|0 4', 'and ready after it');
		}
	}

	foreach my $option ('window_buffer', 'delayed_processing')
	{
		foreach my $change ("configure('Q', '{\"$option\": 0}')", "create_queue('Q', options => '{\"$option\": 0}')")
		{
			my $before = take($q = queue("\"$option\": \"1 h\""));

			call($change =~ s/Q/$q/r);
			is("$before " . take($q), 'none 1,2,3', "$change ends the wait");
		}
	}

	# ---- equal backlogs get equal shares ----

	foreach my $case ([ 6, 1 ], [ 6, 2 ], [ 13, 1 ], [ 3, 1 ])
	{
		my ($partitions, $at_once) = @$case;

		$q = 'q' . ++$queues;
		# the partitions of another queue leave a gap in the ids
		$sql->("SELECT count(queen.push('$q', '0', 'p1')); SELECT count(queen.push('gap$q', '0', 'p' || i)) FROM generate_series(1, 50) i;
			SELECT count(queen.push('$q', '0', 'p' || p)) FROM generate_series(1, $partitions) p, generate_series(1, 150);
			CREATE TABLE $q (partition text)");
		# a pop goes on to a second partition only if the first has too few messages
		$sql->(qq{DO \$\$ BEGIN FOR i IN 1..20 * $partitions LOOP
			INSERT INTO $q SELECT partition FROM queen.pop('$q', max_partitions => $at_once, auto_ack => true); COMMIT; END LOOP; END \$\$});
		is($sql->("SELECT count(*) FROM (SELECT FROM $q GROUP BY partition HAVING count(*) BETWEEN 17 AND 23) s"), $partitions,
			"each of $partitions partitions gets about 20 pops, with max_partitions $at_once");
	}
}

# ---- a burial stops only its own queue ----

$sql->(q{SELECT queen.create_queue('poison', 'work', '{"retry_delay": 0, "max_delivery_attempts": 1}');
	SELECT queen.enqueue_batch('poison', '[1, 2]'), queen.enqueue_batch('other', '[1, 2, 3]');
	BEGIN; SELECT queen.dequeue('poison'); ROLLBACK});
is($sql->(q{BEGIN; SELECT count(*) FROM queen.dequeue('poison', 10); SELECT count(*) FROM queen.dequeue('other', 10); COMMIT;
	SELECT count(*) FROM queen.search_dead('poison')}), "0\n3\n1", 'after a burial, other queues deliver in the same transaction');

$session->quit;
check_log($node);
done_testing();
