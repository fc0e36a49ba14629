# queen.demand: how many deliveries run or could run, under each kind of limit, and who may ask where.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use Queen;
use Sleep;
use Test::More;

my ($node, $session) = start_sleepy_node('demand', "wal_level = replica\nmax_wal_senders = 5\n");

sub demand { ask('SELECT queen.collect()'); return ask("SELECT queen.demand($_[0])") }

# A work queue with these options, and jobs whose key is an expression of n.
sub fill
{
	my ($queue, $options, $key, $count) = @_;

	ask("SELECT queen.create_queue('$queue', 'work', '$options');
		SELECT count(queen.enqueue('$queue', '1', key => " . ($key // 'NULL') . ')) FROM generate_series(1, ' . ($count // 1000) . ') n');
}

sub take { return ask("SELECT count(*) FROM queen.dequeue('$_[0]', $_[1], '5 h')") }

is(ask(q{SELECT queen.demand('unknown')}), 0, 'an unknown queue has none');
is(ask(q{BEGIN; SELECT FROM queen.enqueue('new', '1'); SELECT queen.demand('new'); COMMIT}), 1, 'a queue that is not collected yet has some');

# ---- work queues ----

foreach (
	[ 'plain', '{}', undef, 1000, 1000 ],
	[ 'in_flight', '{"max_in_flight": 2}', undef, 2, 2 ],
	[ 'rate', '{"rate_limit": 2, "rate_interval": "1 h"}', undef, 2, 2 ],
	[ 'half_rate', '{"rate_limit": 5, "rate_interval": "1 h"}', undef, 5, 5 ],
	[ 'one_key', '{"max_in_flight_per_key": 1}', q{'k'}, 1, 1 ],
	[ 'ten_keys', '{"max_in_flight_per_key": 3}', q{'k' || n % 10}, 30, 30 ],
	[ 'key_rate', '{"rate_limit_per_key": 4, "rate_interval_per_key": "1 h"}', q{'k' || n % 10}, 40, 40 ],
	[ 'both', '{"max_in_flight_per_key": 3, "max_in_flight": 7}', q{'k' || n % 10}, 7, 7 ],
	[ 'keyless', '{"max_in_flight_per_key": 1}', q{CASE WHEN n > 5 THEN 'k' END}, 6, 6 ])
{
	my ($queue, $options, $key, $idle, $busy) = @$_;

	fill($queue, $options, $key);
	is(demand("'$queue'"), $idle, "$queue: before any delivery");

	my $taken = take($queue, 2);

	is(demand("'$queue'"), $busy, "$queue: with some running");
	$taken += take($queue, 1000);
	is($taken, $busy, "$queue: and that is what consumers can take");
}

fill('paused', '{}');
take('paused', 2);
is(demand(q{'paused'}), 1000, 'before a pause');
is(ask(q{SELECT FROM queen.pause('paused'); SELECT queen.demand('paused')}), 2, 'a pause leaves the running jobs, at once');

fill('held', '{}', q{'k' || n % 10});
ask(q{SELECT queen.configure_key('held', 'k0', '{"max_in_flight_per_key": 0}'), queen.configure_key('held', 'k1', '{"max_in_flight_per_key": 5}')});
is(demand(q{'held'}), 805, 'keys have limits of their own');

fill('retries', '{"max_in_flight_per_key": 2}', q{'k' || n % 3}, 30);
ask(q{SELECT count(queen.retry(message_id, receipt, delay => '5 min')) FROM queen.dequeue('retries', 6)}) for 1 .. 5;
is(demand(q{'retries'}), 1, 'jobs that wait for a retry do not count, but their deliveries do');

fill('many_keys', '{"max_in_flight_per_key": 1}', q{'k' || n % 4000}, 12000);
cmp_ok(abs(demand(q{'many_keys'}) - 4000), '<', 400, 'many keys are estimated');

# The only key that has room is the one that a sample reaches last.
fill('once', '{"rate_limit": 2, "rate_interval": "1 h", "rate_counts": "jobs"}');
ask(q{SELECT count(queen.postpone(message_id, receipt, '0')) FROM queen.dequeue('once', 2)});
is(demand(q{'once'}), 2, 'a rate that counts jobs holds back none that it has counted');

fill('spent_keys', '{"rate_limit_per_key": 1, "rate_interval_per_key": "1 day"}', q{'k' || n % 3000}, 6000);
ask(q{SELECT count(queen.complete(message_id, receipt)) FROM queen.dequeue('spent_keys', 1000)}) for 1 .. 3;
ask(q{SELECT queen.configure_key('spent_keys', headers ->> 'queen_key', '{"rate_limit_per_key": 2}')
	FROM queen.messages JOIN queen.queues USING (log_id) WHERE name = 'spent_keys' ORDER BY key_hash LIMIT 1});

fill('open', '{"max_in_flight_per_key": 1}', q{'k'}, 10);

my $other = background($node);

$other->query_safe(q{BEGIN; SELECT FROM queen.dequeue('open')});
is(demand(q{'open'}), 1, 'a job that runs in an open transaction counts');

# With a snapshot held, finished jobs stay in the index of keys.
sub buffers_of_collection
{
	my @counts = ask('EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) SELECT queen.collect()') =~ /"Shared (?:Hit|Read) Blocks": (\d+)/g;

	return $counts[0] + $counts[1];
}

$other->query_safe(q{ROLLBACK; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1});
fill('snapshot', '{"max_in_flight_per_key": 1000}', q{'k' || n % 2}, 23000);

my $buffers = buffers_of_collection();

ask(q{SELECT count(queen.complete(message_id, receipt)) FROM queen.dequeue('snapshot', 1000)}) for 1 .. 20;
is(demand(q{'snapshot'}), 2000, 'under a held snapshot');
cmp_ok(buffers_of_collection(), '<', $buffers + 2000, 'the finished jobs of a key are not read');
$other->quit;

fill('kept_up', '{}', undef, 0);
is(demand(q{'kept_up'}), 0, 'an empty queue has none');
ask(q{SELECT queen.enqueue('kept_up', '1')});
is(ask(q{SELECT queen.demand('kept_up')}), 1, 'its first job counts before the next collection');
ask(q{SELECT queen.complete(message_id, receipt) FROM queen.dequeue('kept_up')});
is(demand(q{'kept_up'}), 1, 'a worker that keeps up is needed');

fill('quota', '{"rate_limit": 3, "rate_interval": "10 min"}');
ask(q{SELECT count(queen.complete(message_id, receipt)) FROM queen.dequeue('quota', 3)});
pass_time(30) for 1 .. 4;
is(ask(q{SELECT queen.demand('kept_up'), queen.demand('quota')}), '0|0', 'but not after a minute, even with jobs that a rate holds back');
is(ask(q{SELECT queen.demand('spent_keys')}), 1, 'a sample that finds no room strands no job');
pass_time(60) for 1 .. 9;
is(ask(q{SELECT queen.demand('quota')}), 3, 'the keeper notices when the rate allows more');
is(ask(q{SELECT queen.demand('retries')}), 6, 'and retries that are due count within the limits of their keys');

# ---- logs ----

ask(q{SELECT count(queen.push('one', '1')), count(queen.push('log', '1', 'p' || n % 8)) FROM generate_series(1, 1000) n});
is(demand(q{'one', 'g'}), 1, 'a group that does not exist needs a first consumer');
ask(q{SELECT queen.subscribe('one', 'g'), queen.subscribe('log', 'g'), queen.subscribe('log', 'h'), queen.subscribe('log', 'late', 'latest')});
is(demand(q{'one', 'g'}), 1, 'a partition is one delivery');
is(demand(q{'log', 'late'}), 0, 'a group without lag has none');
ask(q{SELECT count(*) FROM queen.pop('log', 'g', 5, 'p0');
	SELECT queen.nack(lease, error => 'no', delay => '1 h') FROM queen.pop('log', 'g', 1, 'p1')});
is(demand(q{'log', 'g'}), 7, 'a leased partition counts, and a blocked one does not');
is(demand(q{'log'}), 15, 'a log has the sum of its groups');
ask(q{SELECT queen.configure('log', '{"max_in_flight": 3}')});
is(demand(q{'log'}), 6, 'each within the limit');
is(ask(q{SELECT FROM queen.pause('log', 'g'); SELECT queen.demand('log', 'g')}), 1, 'a paused group keeps its lease');

ask(q{SELECT queen.create_queue('delayed', 'log', '{"delayed_processing": "5 min"}'), queen.subscribe('delayed', 'g'), queen.push('delayed', '1')});
is(demand(q{'delayed'}), 0, 'a message that is too young does not count');
pass_time(60) for 1 .. 6;
is(ask(q{SELECT queen.demand('delayed')}), 1, 'until it is old enough');

# ---- callers ----

ask('SELECT queen.collect()');
is(ask(q{SELECT count(*) > 15, bool_and(demand = queen.demand(queue, consumer_group)) FROM queen.stat_demand()}), 't|t', 'stat_demand agrees');
ask(q{CREATE ROLE scaler; SELECT queen.grant_reader('scaler', 'plain'); CREATE ROLE monitor IN ROLE pg_monitor});
is(ask(q{SET ROLE scaler; SELECT queen.demand('plain'), string_agg(queue, ',') FROM queen.stat_demand(); RESET ROLE}), '1000|plain', 'a reader sees its queue');
like(($node->psql('postgres', q{SET ROLE scaler; SELECT queen.demand('rate')}))[2], qr/permission denied/, 'and no other');
ask(q{CREATE ROLE acme LOGIN; ALTER ROLE acme SET queen.tenant = '6f1c9a52-31c8-4f4e-9c1d-2b7a0e4f8d10'; SELECT queen.grant_reader('acme')});
is($node->safe_psql('postgres', q{SELECT queen.demand('plain'), count(*) FROM queen.stat_demand()}, extra_params => [ '-U', 'acme' ]), '0|0', 'another tenant sees none');
is(ask(q{SET ROLE monitor; SELECT queen.demand('plain'); RESET ROLE}), 1000, 'pg_monitor may ask');
like(($node->psql('postgres', q{SELECT queen.demand('plain', 'g')}))[2], qr/Omit consumer_group/, 'a work queue has no groups');

ask(q{ALTER SYSTEM SET queen.collect_interval = 0});
$node->reload;
eventually(q{SELECT current_setting('queen.collect_interval') = '0'});
is(demand(q{'kept_up'}), 0, 'a collection by hand is trusted');
ask(q{SELECT queen.enqueue('plain', '1')});
advance_clock(120);
is(ask(q{SELECT queen.demand('kept_up')}), 1, 'until it is stale');

$node->backup('backup');

my $standby = PostgreSQL::Test::Cluster->new('standby');

$standby->init_from_backup($node, 'backup', has_streaming => 1);
with_clock(sub { $standby->start });
like(($standby->psql('postgres', q{SELECT queen.demand('plain')}))[2], qr/recovery is in progress/, 'a standby refuses, rather than say 0');
is($standby->safe_psql('postgres', 'SELECT FROM queen.collect(); SELECT count(*) FROM queen.stat_demand()'), 0, 'and has no metric');

$session->quit;
check_log($node);
done_testing();
