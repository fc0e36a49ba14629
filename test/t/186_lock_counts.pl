# The locks that a call takes in a session that has made it before, which decide how far a server with many cores gets.
# PostgreSQL 15 has 16 fast-path slots for a transaction's relation locks; any further lock goes to a table that all share.
# The wall clock is stopped, so no scan begins at the bottom.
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

my $most_relations = 12;

my $node = with_clock(sub { new_node('locks', settings => "queen.databases = 'none'\nautovacuum = off\nfsync = off\n") });
stop_clock('wall');
my $session = background($node);
my $exact_peak = $session->query_safe('SHOW server_version_num') < 180000;

my $limits = '"max_in_flight": 100000, "rate_limit": 100000';
my $key_limits = '"max_in_flight_per_key": 100000, "rate_limit_per_key": 100000';
my %options = (
	log => '',
	limited_log => $limits,
	work => '',
	keyed_work => '',
	limited_work => $limits,
	full_work => qq{$limits, $key_limits, "keep_finished": "1 day", "retry_delay": "1 h"},);
$session->query_safe("SELECT queen.create_queue('$_', '" . (/log/ ? 'log' : 'work') . "', '{$options{$_}}')") for sort keys %options;
$session->query_safe(q{SELECT queen.configure_key('full_work', 'k1', '{"max_in_flight_per_key": 50000}')});

# The statement that adds n messages, by function. Work queues whose names say so get keys.
sub adding
{
	my ($queue, $n, $dedup) = @_;
	my $of = sub { my ($aggregate, $value) = @_; return "(SELECT $aggregate($value) FROM generate_series(1, $n) i)" };
	my $keyed = $queue =~ /keyed|full/;
	my $unique = 'gen_random_uuid()::text';
	my $one = ($keyed ? ", key => 'k1'" : '') . ($dedup ? ", dedup_key => $unique" : '');
	my $many = sub { return ($keyed ? ', keys => ' . $of->($_[0], "'k' || i") : '') . ($dedup ? ', dedup_keys => ' . $of->($_[0], $unique) : '') };
	my ($single, $batch, $wide) = $queue =~ /log/ ? qw(push push_batch push_many) : qw(enqueue enqueue_batch enqueue_array);

	return (
		$single => "SELECT FROM queen.$single('$queue', '1'$one)",
		"$single, toasted" => "SELECT FROM queen.$single('$queue', (SELECT jsonb_agg(md5(i::text)) FROM generate_series(1, 1000) i)$one)",
		$batch => "SELECT FROM queen.$batch('$queue', " . $of->('jsonb_agg', 'i') . $many->('jsonb_agg') . ')',
		$wide => "SELECT FROM queen.$wide('$queue', " . $of->('array_agg', 'i::text') . $many->('array_agg') . ')',
	);
}

# The cases of a queue with calls of n messages: a name, the call, and what must precede it.
sub cases
{
	my ($queue, $n) = @_;
	my %plain = adding($queue, $n, 0);
	my %dedup = adding($queue, $n, 1);
	my @adding = map { ([ $_, "$plain{$_};", '' ], [ "$_, dedup", "$dedup{$_};", '' ]) } sort keys %plain;

	if ($queue =~ /log/)
	{
		my $fill = "$plain{push_batch};";
		my $pop = "$fill SELECT min(lease::text) AS lease FROM queen.pop('$queue', max_messages => $n) \\gset\n";
		my $ack = "SELECT FROM queen.pop('$queue', max_messages => 10000, auto_ack => true);";

		return (
			@adding,
			[ 'pop', "SELECT min(lease::text) AS lease FROM queen.pop('$queue', max_messages => $n) \\gset\n", $fill, "SELECT FROM queen.ack(:'lease');" ],
			[ 'pop, auto_ack', $ack, $fill ],
			[ 'pop, toasted', $ack, "$plain{'push, toasted'};" ],
			(map {
				[   "$_, ack", "SELECT min(lease::text) AS lease FROM queen.$_('$queue', max_messages => $n, ack => ARRAY[:'lease']::uuid[]) \\gset\n",
					$fill . $pop, "SELECT FROM queen.ack(:'lease');" ]
			} qw(pop pop_many)),
			[ 'ack', "SELECT FROM queen.ack(:'lease');", $pop ],
			[ 'extend', "SELECT FROM queen.extend(:'lease');", $pop, "SELECT FROM queen.ack(:'lease');" ],
			[ 'nack', "SELECT FROM queen.nack(:'lease', delay => '0');", $pop, $ack ],
			[ 'nack, dead', "SELECT FROM queen.nack(:'lease', dead => true);", $pop, $ack ]);
	}

	my $fill = ($queue =~ /full/ ? $dedup{enqueue_batch} : $plain{enqueue_batch}) . ';';
	my $result = 'array_agg(message_id) AS ids, array_agg(receipt) AS receipts, min(message_id::text) AS id, (array_agg(receipt ORDER BY message_id))[1] AS receipt';
	my $dequeue = "SELECT $result FROM queen.dequeue('$queue', $n) \\gset\n";
	my $take = $fill . $dequeue;
	my $drain = "SELECT count(queen.complete(message_id, receipt)) FROM queen.dequeue('$queue', 10000);";
	my $done = "SELECT FROM queen.complete_batch(:'ids', :'receipts');";

	return (
		(map { [ @$_, $drain ] } @adding),
		[ 'dequeue', $dequeue, $fill, $done ],
		[ 'dequeue, toasted', $dequeue, "$plain{'enqueue, toasted'};", $done ],
		[ 'dequeue, retries', $dequeue, "$take SELECT count(queen.retry(i, r, '0')) FROM unnest(:'ids'::uuid[], :'receipts'::uuid[]) u (i, r); $fill", $done . $drain ],
		[ 'dequeue_many, ack', "SELECT $result FROM queen.dequeue_many('$queue', $n, message_ids => :'ids', receipts => :'receipts') \\gset\n", $take . $fill, $done ],
		[ 'complete_batch', $done, $take ],
		(map { [ $_, "SELECT FROM queen.$_(:'id', :'receipt');", $take, $done . $drain ] } qw(complete requeue fail)),
		[ 'retry, default delay', "SELECT FROM queen.retry(:'id', :'receipt');", $take, $done . $drain ],
		(map { [ $_, "SELECT FROM queen.$_(:'id', :'receipt', '1 h');", $take, $done ] } qw(retry postpone change_visibility)));
}

# Run a case twice, and return what the second time took.
sub measure
{
	my (undef, $call, $before, $after) = @{ $_[0] };
	my $script = qq{
		$before
		SELECT FROM queen_test_count_locks();
		BEGIN;
		$call
		SELECT 'held', held FROM queen_test_fast_path();
		SELECT 'shared', count(*) FROM pg_lock_status() WHERE pid = pg_backend_pid() AND locktype = 'relation' AND NOT fastpath;
		SELECT 'names', string_agg(relation::regclass::text, ' ') FROM (SELECT DISTINCT relation FROM pg_lock_status() WHERE pid = pg_backend_pid()) l;
		COMMIT;
		SELECT 'peak', peak FROM queen_test_fast_path();
		SELECT 'lwlocks', string_agg(concat_ws(':', tranche, address, times), ' ') FROM queen_test_lwlocks() WHERE exclusive;
	} . ($after // '');
	my %found = $session->query_safe($script x 2) =~ /^([a-z]+)\|(.*)$/mg;

	for (split ' ', $found{lwlocks})
	{
		my ($tranche, $address, $times) = split /:/;

		$found{times}{$tranche} += $times;
		$found{locks}{"$tranche $address"} = $times;
	}
	return \%found;
}

my %counts;
for my $queue (sort keys %options)
{
	for my $n (1, 100)
	{
		for my $case (cases($queue, $n))
		{
			my $found = $counts{$queue}{ $case->[0] }{$n} = measure($case);
			my $times = join ', ', map { "$_ $found->{times}{$_}" } sort keys %{ $found->{times} };

			ok($found->{shared} == 0 && $found->{ $exact_peak ? 'peak' : 'held' } <= $most_relations,
				"$queue, $case->[0], $n: $found->{held} relations held, $found->{peak} at most; exclusive LWLocks: $times")
			  or diag("held: $found->{names}");
		}
	}
}

# ---- LWLocks ----

# Apart from a queue's ledger, no lock is taken for each message.
for my $queue (sort keys %counts)
{
	my @frequent = grep {
		my $times = $counts{$queue}{$_}{100}{times};

		grep { $_ ne 'queen_limits' && $times->{$_} > 3 } keys %$times
	} sort keys %{ $counts{$queue} };

	is("@frequent", '', "$queue: a call of 100 messages takes no other exclusive lock more than three times");
}

# How often a call takes its ledger's lock for each further message.
for (
	[ 'work', 'dequeue_many, ack', 0 ],
	[ 'limited_log', 'pop_many, ack', 0 ],
	[ 'limited_work', 'enqueue_array', 0 ],
	[ 'limited_work', 'dequeue', 1 ],
	[ 'limited_work', 'complete_batch', 0 ],
	[ 'keyed_work', 'enqueue_array', 0 ],
	[ 'keyed_work', 'dequeue', 2 ],
	[ 'keyed_work', 'complete_batch', 0 ],
	[ 'full_work', 'dequeue', 6 ],
	[ 'full_work', 'complete_batch', 0 ])
{
	my ($queue, $call, $each) = @$_;
	my ($one, $hundred) = map { $counts{$queue}{$call}{$_}{times}{queen_limits} // 0 } 1, 100;

	cmp_ok($hundred, '<=', $one + 99 * $each + 2, "$queue, $call: its ledger is locked $one times for 1 message, and $hundred for 100");
}

my %queues_of;
for my $queue (sort keys %counts)
{
	$queues_of{$_}{$queue} = 1 for map { keys %{ $_->{100}{locks} } } values %{ $counts{$queue} };
}
is(join(' ', sort map { (split)[0] } grep { keys %{ $queues_of{$_} } > 1 } keys %queues_of),
	'queen_changes', 'the only exclusive lock that these queues share is that of the feed of pushes');
is($counts{log}{push_many}{100}{times}{queen_changes}, 1, '… which a commit takes once');

$session->quit;
check_log($node);
done_testing();
