# The option rate_counts: with "jobs", rates neither count nor delay a job after its first delivery.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use List::Util qw(min);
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

# The due jobs of a held key are moved to the side line.
sub hold { sql(qq{SELECT queen.configure_key('$_[0]', '$_[1]', '{"max_in_flight_per_key": 0}')}); }
sub release { sql("SELECT queen.configure_key('$_[0]', '$_[1]', 'null')"); }
sub take_one { return sql("SELECT message FROM queen.dequeue('$_[0]', 1, '6 h')"); }

create('replaced', '"rate_limit": 3');
sql("SELECT queen.enqueue('replaced', to_jsonb(n), key => 'a', dedup_key => n::text) FROM generate_series(1, 3) n");
take('replaced');
hold('replaced', 'a');
each_held('replaced', "postpone(id, receipt, '0')");
take('replaced');
sql("SELECT queen.enqueue('replaced', (n + 10)::text::jsonb, key => 'a', dedup_key => n::text, on_duplicate => 'replace') FROM generate_series(1, 2) n");
release('replaced', 'a');
is(take('replaced'), '3', 'a job that replaces a resumption waits for the rate, and holds up no other');

for my $counts (qw(jobs deliveries))
{
	my $q = "order $counts";

	create($q, '"rate_limit": 1000');
	add($q, 1, 1, "'a'");
	take($q);
	hold($q, 'a');
	add($q, 2, 3, "'a'");
	each_held($q, 'retry(id, receipt)');
	take($q);
	configure($q, qq{"rate_counts": "$counts"});
	release($q, 'a');
	is(join(',', map { take_one($q) } 1 .. 3), '1,2,3', "$q: a retry goes before its key's new jobs");
}

create('watched', '"rate_limit": 20');
add('watched', 1, 1, "'k1'");
add('watched', 2, 20, "'k' || n");
take('watched');
sql(q{SELECT queen.configure_key('watched', 'k' || n, '{"max_in_flight_per_key": 0}') FROM generate_series(1, 20) n});
each_held('watched', 'retry(id, receipt)', 'n < 20');
take('watched');
add('watched', 21, 21, "'new'");
sql('SELECT queen.collect()');
is(sql(q{SELECT abs(oldest_ready_age - extract(epoch FROM collected_at - (SELECT enqueued_at FROM queen.list_jobs('watched') WHERE message = '1'))) < 0.0001
	FROM queen.pg_stat_queen_queues WHERE queue = 'watched' AND ready > 0}), 't', 'the oldest ready job may be in the side line');
is(sql("SELECT queen.demand('watched')"), 2, 'the side line adds to the demand of the running job');
sql("SELECT queen.cancel_job('watched', message_id) FROM queen.list_jobs('watched') WHERE message < '20'");
sql('SELECT queen.collect()');
is(sql("SELECT queen.demand('watched')"), 1, 'unless it is empty');

# Each of many keys has a running job, and a retry in the side line.
sub rows_read
{
	my $sum = "SELECT sum(pg_stat_get_xact_tuples_fetched(indexrelid)) FROM pg_index WHERE indrelid = 'queen.messages'::regclass";
	my @sums = split /\n/, sql("BEGIN; $sum;" . "SELECT FROM queen.dequeue('$_[0]'); $sum;" x 4 . 'COMMIT');

	# now and then, a call checks the marks
	return min(map { $sums[$_] - $sums[ $_ - 1 ] } 1 .. $#sums);
}

sub finds_free_keys
{
	my @first = @_;

	return join(',', map { each_held('busy', 'complete(id, receipt)', "n = $_"); take_one('busy') } @first) eq join(',', map { $_ + 1 } @first);
}

create('busy', '"rate_limit": 100000');
add('busy', 0, 2999, '(n / 2)::text');
take('busy');
configure('busy', '"max_in_flight_per_key": 1');
each_held('busy', 'retry(id, receipt)', 'n % 2 = 1');
take('busy') for 1 .. 3;
cmp_ok(rows_read('busy'), '<', 400, 'below the rate, a call does not read the jobs of busy keys');
configure('busy', '"rate_limit": 1');
take('busy');
cmp_ok(rows_read('busy'), '<', 400, 'nor at the rate');
ok(finds_free_keys(0, 2, 4, 6, 8), 'where it finds the one key that is free');
configure('busy', '"rate_limit": "off", "rate_limit_per_key": 1');

sub spend_rates
{
	my ($first, $keys) = @_;

	add('busy', $first, $first + 2 * $keys - 1, "(n / 2)::text");
	take('busy');
	each_held('busy', 'complete(id, receipt)', "n >= $first");
	take('busy');
}

spend_rates(4000, 1);
cmp_ok(rows_read('busy'), '<', 400, 'a key that waits for its rate does not make calls read the others');
ok(finds_free_keys(20, 22, 24), 'nor miss one');
spend_rates(4100, 150);
configure('busy', '"rate_limit": 1');
add('busy', 5002, 5002, 'NULL');
take('busy');
ok(finds_free_keys(10, 12, 14, 16, 18), 'a call also finds it while many keys wait for their rates');

check_log($node);
done_testing();
