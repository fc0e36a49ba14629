# The server's clock is far off for a moment, and is then corrected.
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

turn_off(qw(sleep));    # it counts the runs of one keeper
turn_off(qw(cleanup));    # the test runs it by hand

my $node = with_clock(sub { new_node('clock_ahead', settings => "queen.maintain_interval = 60\n" . clock_settings()) });
my ($hour, $far) = (3600, 365 * 86400);

sub sql { return $node->safe_psql('postgres', $_[0]); }
sub kept { return sql("CALL queen.maintain(); SELECT string_agg(message::text, ' ') FROM queen.peek('$_[0]')"); }

sub popped
{
	my ($queue, $group) = (@_, 'default');

	return sql("SELECT string_agg(message::text, ' ') FROM queen.pop('$queue', '$group', 10, auto_ack => true)");
}

sub time_passes
{
	advance_clock($_[0]);
	$node->reload;
}

# Let the keeper run its tasks until the query is true.
sub keeper_achieves
{
	my ($query, $what) = @_;

	time_passes(61);
	wait_for_sql($node, $query, $what);
	pass($what);
}

sub keeper_looks
{
	my $runs = q{SELECT runs FROM queen.pg_stat_queen_workers WHERE task = 'clock'};

	# the first run may have begun earlier
	foreach (1, 2)
	{
		my $before = wait_until(sub { sql($runs) }, 'the keeper');

		time_passes(6);
		wait_for_sql($node, "SELECT ($runs) > $before", 'a look at the clock');
	}
}

sql(q{SELECT queen.create_queue(name, options => options::jsonb) FROM (VALUES
		('delayed', '{"delayed_processing": "1 h"}'), ('lone', '{"delayed_processing": "1 h"}'), ('window', '{"window_buffer": "1 min"}'),
		('short', '{"retention": "1 h"}'), ('keys', '{"dedup_window": "1 h"}'), ('dead', '{"dead_retention": "1 h"}'),
		('rated', '{"rate_limit": 1, "rate_interval": "1 h"}'), ('leased', '{"lease_time": "1 h", "max_in_flight": 1}')) v (name, options);
	SELECT queen.create_queue('jobs', 'work', '{"visibility_timeout": "1 h", "max_in_flight": 2}'),
		queen.create_queue('job keys', 'work', '{"dedup_window": "1 h", "dedup_until": "window"}');
	SELECT queen.push('extended', '1')});
my $extended = sql(q{SELECT lease FROM queen.pop('extended')});
my $session = background($node);

# ---- ahead ----

set_clock($far);
time_passes(61);
$session->query_safe(q{SELECT queen.push(name, '1') FROM unnest('{delayed, lone, window, short, times, dead, leased, rated, retried}'::text[]) name});
my $keys = q{SELECT queen.push('keys', '1', dedup_key => 'k'), queen.enqueue('job keys', '1', dedup_key => 'k')};
my $first_ids = sql($keys);
my $bury = q{SELECT queen.nack(lease, dead => true) FROM queen.pop('dead')};
sql(qq{$bury; SELECT queen.extend('$extended', '1 h'), queen.pop('leased'), queen.subscribe('times', 'ahead', now()::text);
	SELECT queen.nack(lease, delay => '1 h') FROM queen.pop('retried');
	SELECT queen.enqueue_batch('jobs', '[1, 2, 3]');
	SELECT queen.retry(message_id, receipt, '1 h') FROM queen.dequeue('jobs');
	SELECT queen.postpone(message_id, receipt, '1 h') FROM queen.dequeue('jobs');
	SELECT queen.dequeue('jobs')});
popped('rated');
is(popped('lone'), '', 'a message waits for its delay');
keeper_looks();

set_clock(0);
my $id = $session->query_safe(q{SELECT queen.push('times', '2')});
$session->quit;
cmp_ok($id, 'lt', sql(q{SELECT message_id FROM queen.peek('times') LIMIT 1}), 'the ids of a session follow the corrected clock');
is(sql(q{SELECT enqueued_at <= now() FROM queen.peek('times') WHERE message = '2'}), 't', 'so do the times of a partition');
is(sql(q{SELECT count(*) FROM queen.peek('times') p, queen.find('times', p.message_id)}), 2, 'messages of both clocks are found');
sql(qq{SELECT queen.push(name, '2') FROM unnest('{delayed, short, dead}'::text[]) name; $bury; SELECT queen.push('times', '9', 'new')});
keeper_achieves(q{SELECT max(start_at) <= now() FROM queen.log_groups}, 'starts are brought forward');
keeper_achieves(q{SELECT pushed_at <= now() FROM queen.log_segments JOIN queen.log_partitions USING (partition_id)
	JOIN queen.queues q USING (log_id) WHERE q.name = 'lone'}, 'a message that no other follows gets a time, too');
is(sql(q{SELECT message FROM queen.pop('times', 'ahead', partition => 'new', auto_ack => true)}), 9, 'a group that started in the future skips no new message');
is(kept('short'), '1 2', 'nothing is deleted early');
is(join('', map { popped($_) } qw(delayed lone leased retried)) . sql(q{SELECT queen.dequeue('jobs')}), '', 'or delivered early');
is(sql('SELECT count(*) FROM queen.recent_deliveries'), 1, 'a delivery is kept for its rate interval');
is(sql($keys), $first_ids, 'dedup keys last for their window');

time_passes($hour / 2);
sql(q{SELECT queen.push(name, '3') FROM unnest('{delayed, short, times}'::text[]) name;
	SELECT queen.subscribe('times', 'since', (now() - interval '10 min')::text), queen.subscribe('times', 'seeker');
	SELECT queen.seek_to_time('times', 'seeker', now() - interval '10 min', allow_gap => true)});
is(popped('times', 'since') . popped('times', 'seeker'), '33', 'a start and a seek go by the corrected times');

time_passes($hour * 3 / 4);
is(wait_until(sub { popped('delayed') }, 'the delay'), '1 2', 'each message is delivered after its delay');
is(wait_until(sub { popped($_) }, $_), 1, "queue $_ goes on") foreach qw(lone window leased retried extended);
is(sql(q{SELECT queen.complete(message_id, receipt) FROM queen.dequeue('jobs');} x 3), "t\nt\nt", 'so do leased, retried and postponed jobs');
is(kept('short'), 3, 'retention deletes on time');
is(sql(q{SELECT message FROM queen.search_dead('dead')}), 1, 'a dead letter from the future does not keep later ones');
# signals find a job by its key for as long as it is queued
sql(q{SELECT queen.complete(message_id, receipt) FROM queen.dequeue('job keys', 10)});
keeper_achieves(q{SELECT NOT EXISTS (TABLE queen.log_txns) AND NOT EXISTS (TABLE queen.job_keys)}, 'dedup keys expire');
keeper_achieves(q{SELECT NOT EXISTS (TABLE queen.recent_deliveries)}, 'so does the delivery');

# ---- behind ----

sql(q{SELECT queen.create_queue('week', options => '{"retention": "7 days", "delayed_processing": "1 day"}'), queen.push('week', '1');
	SELECT queen.enqueue_batch('jobs', '[1, 2]');
	SELECT queen.postpone(message_id, receipt, '1 day') FROM queen.dequeue('jobs');
	SELECT queen.dequeue('jobs')});
sql(q{SELECT queen.push('leased', '2'); SELECT queen.pop('leased')});
my $deadlines = 'SELECT visible_at FROM queen.messages UNION SELECT lease_until FROM queen.log_cursors ORDER BY 1';
my $promised = sql($deadlines);
set_clock(-$far);
keeper_looks();
is(kept('week'), 1, 'a clock that is behind deletes nothing');
sql(q{SELECT queen.push('week', '2')});
set_clock(-$hour);
is(kept('week'), '1 2', 'nor does a partial correction');
set_clock(0);
is(kept('week') . popped('week'), '1 2', 'after the correction, messages have their true age');
is(sql(q{SELECT count(*) FROM queen.messages WHERE visible_at > now() + '23 h'}), 1, 'and a postponed job has its time');
is(sql($deadlines), $promised, 'so have the leases');

# ---- ahead for a moment ----

keeper_looks();
set_clock(23 * $hour);
keeper_looks();
set_clock(0);
keeper_looks();
time_passes(2 * $hour);
keeper_looks();
is(sql(q{SELECT count(*) FROM queen.messages WHERE visible_at > now() + '21 h'}), 1, 'a job that was postponed before the jump keeps its time');

# ---- a consumer that lives through the correction ----

set_clock($far);
sql(q{SELECT queen.push('alive', '1'), queen.enqueue('alive jobs', '1')});
my $lease = sql(q{SELECT lease FROM queen.pop('alive', lease_time => '1 h')});
my $job = sql(q{SELECT format('%L, %L', message_id, receipt) FROM queen.dequeue('alive jobs', visibility => '1 h')});
keeper_looks();
set_clock(0);
keeper_looks();
sql("SELECT queen.extend('$lease', '2 h'), queen.change_visibility($job, '2 h')");
time_passes($hour);
keeper_looks();
is(popped('alive') . sql(q{SELECT queen.dequeue('alive jobs')}), '', 'a lease that was extended is not ended');
is(sql("SELECT max(at) < now() + '1 day' FROM ($deadlines) t (at)"), 't', 'but is within reach again');

set_clock(-$far);
sql("SELECT queen.retry($job, '1 h')");
is(sql(q{SELECT min(visible_at) - now() BETWEEN '50 min' AND '1 h' FROM queen.messages}), 't', 'a retry after the step gets its delay');

is(sql('SELECT * FROM queen.verify()'), '', 'the tables agree');
check_log($node);
done_testing();
