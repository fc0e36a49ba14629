# Retries of a log share calls if their failure was reported, hold up no healthy partition, and do not starve.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use Handlers;
use Queen;
use Test::More;

my $node = with_clock(sub { handlers_node('retry_shares', settings => clock_settings()) });

sql(q{
	CREATE TYPE taken AS (partition text, attempt int, messages int, lease uuid);
	CREATE FUNCTION take(how text, q text, slots int) RETURNS SETOF taken LANGUAGE sql AS $$
		SELECT d ->> 'partition', (d ->> 'attempt')::int, json_array_length(d -> 'ids'), (d ->> 'lease')::uuid
		FROM json_array_elements(queen.worker_take(NULL, ARRAY[q], '{default}', slots, NULL, '{"batch_size": 10}') -> 'deliveries') d
		WHERE how = 'worker_take'
		UNION ALL SELECT partition, attempt, cardinality(message_ids), lease FROM queen.pop_many(q, max_partitions => slots) WHERE how = 'pop_many'
		UNION ALL SELECT partition, attempt, count(*)::int, lease FROM queen.pop(q, max_messages => 1000, max_partitions => slots)
		WHERE how = 'pop' GROUP BY 1, 2, 4 $$;

	-- each call commits. Outcomes: 'ack', 'nack', or 'again', which acknowledges first attempts and sends the next message
	CREATE TABLE calls (n int, LIKE taken);
	CREATE PROCEDURE consume(how text, q text, slots int, calls int, outcome text) LANGUAGE plpgsql AS $$
	BEGIN
		DELETE FROM calls;
		FOR i IN 1..calls LOOP
			INSERT INTO calls SELECT i, * FROM take(how, q, slots);
			COMMIT;
			PERFORM CASE WHEN outcome = 'ack' OR outcome = 'again' AND attempt = 1 THEN queen.ack(lease)::text ELSE queen.nack(lease) END,
				CASE WHEN outcome = 'again' AND attempt = 1 THEN queen.push(q, '0', partition) END FROM calls WHERE n = i;
			COMMIT;
		END LOOP;
	END $$});

my ($queues, $queue, $session);

sub run { return sql("$session; $_[0]"); }
sub push_to { run("SELECT count(queen.push('$queue', '0', '$_[0]' || n)) FROM generate_series(1, $_[1]) n"); }
sub consume { return "CALL consume('$_[0]', '$queue', $_[1], $_[2], '$_[3]');"; }

# For each call, "retries/first attempts".
sub shares { return run(consume(@_) . q{SELECT string_agg(s, ' ' ORDER BY n) FROM (
	SELECT n, count(*) FILTER (WHERE attempt > 1) || '/' || count(*) FILTER (WHERE attempt = 1) s FROM calls GROUP BY n) c}); }

# A new queue, with so many partitions whose message has failed once: by 'nack', 'expiry' or 'rollback'.
sub failed
{
	my ($count, $cause, $options) = @_;
	my $pop = "FROM queen.pop('q${\ ++$queues}', max_messages => 1000, max_partitions => 1000)";

	$queue = "q$queues";
	run(qq{SELECT queen.create_queue('$queue', options => '{"retry_delay": 0, "max_deliveries": 1000, "lease_time": "1 h"}'::jsonb || '{${\($options // '')}}');
		SELECT queen.subscribe('$queue', 'default')});
	push_to('failed', $count);
	run($cause eq 'rollback' ? "BEGIN; SELECT count(*) $pop; ROLLBACK"
		: "CREATE TEMP TABLE held AS SELECT lease $pop;" . "INSERT INTO held SELECT lease $pop;" x ($count / 1000)
			. ($cause eq 'nack' ? 'SELECT count(queen.nack(lease)) FROM held' : ''));
	advance_clock(3601) if $cause eq 'expiry';
}

foreach my $hotlist ('on', 'off')
{
	my $mode = "hot-list $hotlist";

	$session = "SET queen.hotlist = $hotlist";
	failed(2000, 'nack');
	push_to('healthy', 1);
	is(run(consume('worker_take', 200, 11, 'ack') . q{SELECT count(DISTINCT partition), min(n) FILTER (WHERE attempt = 1) <= 2 FROM calls}),
		'2001|t', "$mode: 2,000 retries fill their calls, and a healthy partition comes within two");

	failed(20, 'nack');
	push_to('failed', 20);
	is(run(consume('worker_take', 100, 1, 'ack') . 'SELECT count(*), max(messages) FROM calls'), '20|1', "$mode: each is a lease of one message");

	foreach my $cause ('expiry', 'rollback')
	{
		failed(3, $cause);
		is(shares('worker_take', 10, 4, 'ack'), '1/0 1/0 1/0', "$mode: after $cause, retries come alone");
	}

	foreach my $how ('pop', 'pop_many')
	{
		failed(3, 'nack');
		is(shares($how, 10, 4, 'ack'), '1/0 1/0 1/0', "$mode: in $how, they always do");
	}
	failed(3, 'nack', '"max_deliveries": 2');
	is(shares('worker_take', 10, 4, 'ack'), '3/0', "$mode: a worker's last attempts share a call, too");

	# both kinds are always ready
	foreach (
		[ 'worker_take', 10, 'nack', '', 5 ], [ 'pop_many', 3, 'nack', '', 1 ], [ 'worker_take', 1, 'nack', '', 1 ], [ 'pop', 10, 'nack', '', 1 ],
		[ 'worker_take', 10, 'expiry', '', 5 ], [ 'worker_take', 10, 'nack', '"max_in_flight": 2', 2 ])
	{
		my ($how, $slots, $cause, $options, $most) = @$_;
		my $title = "$mode, $how of $slots after $cause $options";

		failed(20, $cause);
		push_to('healthy', 20);
		run("SELECT queen.configure('$queue', '{$options}')");
		is(run(consume($how, $slots, 800, 'again') . qq{
			SELECT max(retries) <= $most, bool_and(fresh + before > 0) FROM (
				SELECT count(*) FILTER (WHERE attempt > 1) retries, count(*) FILTER (WHERE attempt = 1) fresh,
					lag(count(*) FILTER (WHERE attempt = 1), 1, 1::bigint) OVER (ORDER BY n) before FROM calls GROUP BY n) c}),
			't|t', "$title: retries get at most half of a call, or every second one");
		is(run('SELECT count(DISTINCT partition) FROM calls'), 40, "$title: nothing starves");
	}

	failed(200, 'expiry');
	push_to('healthy', 1);
	like(shares('worker_take', 200, 2, 'ack'), qr{0/1}, "$mode: a healthy partition also passes retries that come alone");
}

$session = 'RESET queen.hotlist';
failed(500, 'nack', '"retry_delay": "1 h"');
is(shares('worker_take', 100, 1, 'ack'), '', 'retries wait for their delay');
advance_clock(3601);
push_to('healthy', 60);
# whose turn comes first depends on whether the ring has noticed before the call that they are due
like(shares('worker_take', 100, 2, 'ack'), qr{^(50/50 90/10|40/60 100/0)$}, 'afterwards, they get what new messages leave');

failed(500, 'nack');
$node->append_conf('postgresql.conf', 'queen.hotlist_size = 1MB');
$node->stop;
with_clock(sub { $node->start });
push_to('healthy', 1);
like(shares('worker_take', 100, 2, 'ack'), qr{99/1}, 'the first calls after a restart tell them apart, too');

# one call both reports and takes, while the partition has a further message
failed(50, 'nack');
run("SELECT queen.push_batch('$queue', '[1, 2]', 'healthy')");
is(run(qq{CREATE TEMP TABLE held AS SELECT lease FROM queen.pop('$queue', partition => 'healthy');
	SELECT count(*), count(*) FILTER (WHERE d ->> 'partition' = 'healthy') FROM held, json_array_elements(queen.worker_take(NULL, '{$queue}', '{default}', 10,
		json_build_array(json_build_object('lease', lease, 'outcome', 'complete'))) -> 'deliveries') d}),
	'10|1', 'a partition that the same call has freed comes before the other half');

# it holds about 8,500, and a walk passes 10,000
failed(12000, 'nack');
shares('worker_take', 20, 2, 'nack');
push_to('healthy', 1);
like(shares('worker_take', 20, 8, 'nack'), qr{19/1}, 'retries that fill the hot-list starve no partition outside it');

# first attempts divide by zero
sql(q{
	CREATE FUNCTION recover(ms queen.message[]) RETURNS void LANGUAGE plpgsql AS $$
	BEGIN
		INSERT INTO effects (queue, n) SELECT 'log', count(*) / min(m.attempt - 1) FROM unnest(ms) m;
	END $$});
$queue = 'log';
push_to('failed', 30);
declare('log', function => 'recover(queen.message[])', queue => '"max_deliveries": 5, "retry_delay": "1 h"');
await(q{blocked = 30 FROM queen.list_groups('log')});
sql(q{SELECT queen.pause('log')});
advance_clock(3601);
sql(q{SELECT queen.resume('log')});
is(await_effects('log', 1), 30, "a SQL handler's retries share a batch");

check_log($node);
done_testing();
