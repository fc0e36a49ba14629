# The option rate_counts: with "jobs", rates neither count nor delay a job after its first delivery.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Queen;
use Test::More;

# Only a wake ends a wait.
my $node = new_node('rate_counts', settings => "queen.wait_poll_interval = '1h'\n");

sub sql { return $node->safe_psql('postgres', $_[0]); }
sub take { return sql("SELECT take('$_[0]')"); }
sub each_held { sql("WITH h AS (DELETE FROM held WHERE queue = '$_[0]' AND ${\ ($_[2] // 'true')} RETURNING *) SELECT count(queen.$_[1]) FROM h"); }
sub add { sql("SELECT count(queen.enqueue('$_[0]', to_jsonb(n), key => $_[3])) FROM generate_series($_[1], $_[2]) n"); }
sub configure { sql("SELECT FROM queen.configure('$_[0]', '{$_[1]}')"); }

sub create
{
	sql(qq{SELECT queen.create_queue('$_[0]', 'work', '{"rate_counts": "jobs", "retry_delay": 0, "rate_interval": "1 day", "rate_interval_per_key": "1 day", $_[1]}')});
}

sub reasons
{
	return sql("SELECT string_agg(message::text || ':' || regexp_replace(wait_reason, 'no_consumer|next|in_line', 'free'), ' ' ORDER BY message) FROM queen.list_jobs('$_[0]', 'ready')");
}

sub is_woken
{
	my ($queue, $action, $what) = @_;
	my $waiter = background($node);

	$waiter->query_until(qr/sent/, "\\echo sent\nCALL queen.wait('$queue', timeout => '1 h');\n");
	wait_for_sql($node, "SELECT count(*) = 1 FROM pg_stat_activity WHERE query LIKE 'CALL queen.wait%' AND wait_event_type = 'Extension'", $what);
	$action->();
	is($waiter->query(''), 't', $what);
	$waiter->quit;
}

sql(q{
	CREATE TABLE held (queue text, id uuid, receipt uuid, n int);
	-- Take all that the limits allow. A call that has only moved jobs returns none.
	CREATE FUNCTION take(q text) RETURNS text LANGUAGE plpgsql AS $$
	DECLARE
		got int[];
		more int[];
	BEGIN
		FOR i IN 1 .. 5 LOOP
			WITH taken AS (INSERT INTO held SELECT q, message_id, receipt, message::int FROM queen.dequeue(q, 5000, '6 h') RETURNING n)
			SELECT array_agg(n) INTO more FROM taken;
			got := got || more;
		END LOOP;
		RETURN string_agg(n::text, ',' ORDER BY n) FROM unnest(got) n;
	END $$});

for my $case ([ rate_limit => 'NULL' ], [ rate_limit => "'a'" ], [ rate_limit_per_key => "'a'" ])
{
	my ($limit, $key) = @$case;
	my $q = "$limit " . ($key =~ s/'//gr);

	create($q, qq{"$limit": 3});
	add($q, 1, 2, $key);
	is(take($q), '1,2', "$q: two jobs start");
	each_held($q, 'retry(id, receipt)');
	is(take($q), '1,2', "$q: and are retried");
	add($q, 3, 5, $key);
	is(take($q), '3', "$q: which has not counted");

	my $id = sql("SELECT id FROM held WHERE queue = '$q' AND n = 1");
	each_held($q, "await_step(id, receipt, 'approval')", 'n = 1');
	is_woken($q, sub { sql("SELECT queen.signal_job('$q', '$id', 'approval')") }, "$q: a signal wakes a consumer at the rate");
	each_held($q, 'retry(id, receipt)', 'n = 2');
	each_held($q, 'requeue(id, receipt)', 'n = 3');
	sql("SELECT queen.run_job('$q', message_id, '1 h'), queen.run_job('$q', message_id) FROM queen.list_jobs('$q') WHERE message = '4'");
	is(reasons($q), "1:free 2:free 3:free 4:$limit 5:$limit", "$q: only new jobs wait for the rate, also one that was put off");
	is(take($q), '1,2,3', "$q: the others are delivered");
	each_held($q, 'requeue(id, receipt)');
	is(take($q), '1,2,3', "$q: also after a worker has given them back");

	each_held($q, 'retry(id, receipt)', 'n = 2');
	configure($q, '"rate_counts": "deliveries"');
	is(take($q) . reasons($q), "2:$limit 4:$limit 5:$limit", "$q: by default, a retry waits");
	configure($q, qq{"$limit": "off"});
	is(take($q), '2,4,5', "$q: none is lost");
}

# More jobs are due than a call reads, and limits of their keys refuse most of them.
for my $limit ('"rate_limit": 3002', '"rate_limit_per_key": 1500')
{
	my $q = $limit =~ s/\W//gr;

	create($q, $limit);
	add($q, 1, 1500, "'busy'");
	add($q, 1501, 3000, "'held'");
	add($q, 3001, 3002, "CASE n WHEN 3001 THEN 'other' END");
	take($q);
	add($q, 4001, 4002, "'busy'");
	sql(qq{SELECT queen.configure_key('$q', 'busy', '{"max_in_flight_per_key": 1}'), queen.configure_key('$q', 'held', '{"max_in_flight_per_key": 0}')});
	each_held($q, 'retry(id, receipt)', 'n <= 3000');
	each_held($q, 'retry(id, receipt)');
	like(take($q), qr/^\d{1,4},3001,3002$/, "$q: concurrency limits and held keys apply, and stop no other job");

	my $fetched = "pg_stat_get_xact_tuples_fetched(indexrelid)";
	my $sum = "SELECT sum($fetched) FROM pg_index WHERE indrelid = 'queen.messages'::regclass";
	my ($before, undef, $after) = split /\n/, sql("BEGIN; $sum; SELECT count(*) FROM queen.dequeue('$q'); $sum; COMMIT");
	cmp_ok($after - $before, '<', 400, "$q: a call does not read all that is due");

	for my $round (1 .. 2)
	{
		is_woken($q, sub { each_held($q, 'complete(id, receipt)', 'n <= 1500') }, "$q: a free slot wakes a consumer");
		like(take($q), qr/^(\d{1,3}|1\d{3})$/, "$q: which gets the next retry");
	}
	sql("SELECT queen.configure_key('$q', 'busy', 'null')");
	is(take($q) =~ tr/,//, 1496, "$q: without the limit, all retries follow");
	is_woken($q, sub { sql("SELECT queen.configure_key('$q', 'held', 'null')") }, "$q: releasing a key wakes a consumer");
	is(take($q), join(',', 1501 .. 3000), "$q: and its retries follow");
	like(reasons($q), qr/^4001:rate_limit\w* 4002:rate_limit\w*$/, "$q: no new job has started");
	is(sql('SELECT count(*) FROM queen.verify()'), 0, "$q: the tables are sound");
}

# New jobs that were put off are due like retries.
for my $key ('NULL', "'a'")
{
	my $q = 'put off ' . ($key =~ s/'//gr);

	create($q, '"rate_limit": 1');
	add($q, 1, 1201, $key);
	is(take($q), '1', "$q: the rate is used up");
	sql("SELECT count(queen.run_job('$q', message_id, '1 h')), count(queen.run_job('$q', message_id)) FROM queen.messages
		WHERE state = 'READY' AND log_id = (SELECT log_id FROM queen.queues WHERE name = '$q')");
	each_held($q, 'retry(id, receipt)');
	is(take($q), '1', "$q: they neither start nor hold up a retry");
}

check_log($node);
done_testing();
