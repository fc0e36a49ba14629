# The server's clock is a year wrong for a moment, and is then corrected.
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

my ($hour, $year) = (3600, 365 * 86400);
my $node = with_clock(sub { new_node('clock_ahead', settings => "queen.maintain_interval = 60\n" . clock_settings()) });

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

sql(q{SELECT queen.create_queue(name, options => options::jsonb) FROM (VALUES
		('delayed', '{"delayed_processing": "1 h"}'), ('lone', '{"delayed_processing": "1 h"}'), ('window', '{"window_buffer": "1 min"}'),
		('short', '{"retention": "1 h"}'), ('keys', '{"dedup_window": "1 h"}'), ('dead', '{"dead_retention": "1 h"}'),
		('leased', '{"lease_time": "1 h", "max_in_flight": 1}')) v (name, options);
	SELECT queen.create_queue('jobs', 'work', '{"visibility_timeout": "1 h", "max_in_flight": 2}'),
		queen.create_queue('job keys', 'work', '{"dedup_window": "1 h", "dedup_until": "window"}');
	SELECT queen.push('extended', '1')});
my $extended = sql(q{SELECT lease FROM queen.pop('extended')});
my $session = background($node);

# ---- ahead ----

set_clock($year);
time_passes(61);
$session->query_safe(q{SELECT queen.push(name, '1') FROM unnest('{delayed, lone, window, short, times, dead, leased, retried}'::text[]) name});
my $keys = q{SELECT queen.push('keys', '1', dedup_key => 'k'), queen.enqueue('job keys', '1', dedup_key => 'k')};
my $first_ids = sql($keys);
my $bury = q{SELECT queen.nack(lease, dead => true) FROM queen.pop('dead')};
sql(qq{$bury; SELECT queen.extend('$extended', '1 h'), queen.pop('leased'), queen.subscribe('times', 'ahead', now()::text);
	SELECT queen.nack(lease, delay => '1 h') FROM queen.pop('retried');
	SELECT queen.enqueue_batch('jobs', '[1, 2, 3]');
	SELECT queen.retry(message_id, receipt, '1 h') FROM queen.dequeue('jobs');
	SELECT queen.postpone(message_id, receipt, '1 h') FROM queen.dequeue('jobs');
	SELECT queen.dequeue('jobs')});
is(popped('lone'), '', 'a message waits for its delay');
# the keeper must have seen the wrong clock
sql(q{SELECT queen.enqueue('sign', '1', ttl => '1 s')});
keeper_achieves(q{SELECT count(*) = 4 FROM queen.messages}, 'the keeper works under the wrong clock');

set_clock(0);
my $id = $session->query_safe(q{SELECT queen.push('times', '2')});
$session->quit;
cmp_ok($id, 'lt', sql(q{SELECT message_id FROM queen.peek('times') LIMIT 1}), 'the ids of a session follow the corrected clock');
is(sql(q{SELECT enqueued_at <= now() FROM queen.peek('times') WHERE message = '2'}), 't', 'so do the times of a partition');
is(sql(q{SELECT count(*) FROM queen.peek('times') p, queen.find('times', p.message_id)}), 2, 'messages of both clocks are found');
sql(qq{SELECT queen.push(name, '2') FROM unnest('{delayed, short, dead}'::text[]) name; $bury; SELECT queen.push('times', '9', 'new')});
keeper_achieves(q{SELECT max(at) < now() + '2 h' FROM (SELECT visible_at FROM queen.messages WHERE receipt IS NOT NULL UNION ALL
		SELECT lease_until FROM queen.log_cursors UNION ALL SELECT start_at FROM queen.log_groups) t (at)},
	'leases and starts are brought forward');
keeper_achieves(q{SELECT pushed_at <= now() FROM queen.log_segments JOIN queen.log_partitions USING (partition_id)
	JOIN queen.queues q USING (log_id) WHERE q.name = 'lone'}, 'a message that no other follows gets a time, too');
is(sql(q{SELECT message FROM queen.pop('times', 'ahead', partition => 'new', auto_ack => true)}), 9, 'a group that started in the future skips no new message');
is(kept('short'), '1 2', 'nothing is deleted early');
is(join('', map { popped($_) } qw(delayed lone leased retried)) . sql(q{SELECT queen.dequeue('jobs')}), '', 'or delivered early');
is(sql($keys), $first_ids, 'dedup keys last for their window');

time_passes($hour / 2);
sql(q{SELECT queen.push(name, '3') FROM unnest('{delayed, short, times}'::text[]) name;
	SELECT queen.subscribe('times', 'since', (now() - interval '10 min')::text), queen.subscribe('times', 'seeker');
	SELECT queen.seek_to_time('times', 'seeker', now() - interval '10 min')});
is(popped('times', 'since') . popped('times', 'seeker'), '33', 'a start and a seek go by the corrected times');

time_passes($hour * 3 / 4);
is(wait_until(sub { popped('delayed') }, 'the delay'), '1 2', 'each message is delivered after its delay');
is(wait_until(sub { popped($_) }, $_), 1, "queue $_ goes on") foreach qw(lone window leased retried extended);
is(sql(q{SELECT queen.complete(message_id, receipt) FROM queen.dequeue('jobs');} x 3), "t\nt\nt", 'so do leased, retried and postponed jobs');
is(kept('short'), 3, 'retention deletes on time');
is(sql(q{SELECT message FROM queen.list_dead('dead')}), 1, 'a dead letter from the future does not keep later ones');
keeper_achieves(q{SELECT NOT EXISTS (TABLE queen.log_txns) AND NOT EXISTS (TABLE queen.job_keys)}, 'dedup keys expire');

# ---- behind ----

sql(q{SELECT queen.create_queue('week', options => '{"retention": "7 days", "delayed_processing": "1 day"}'), queen.push('week', '1');
	SELECT queen.enqueue_batch('jobs', '[1, 2]');
	SELECT queen.postpone(message_id, receipt, '1 day') FROM queen.dequeue('jobs');
	SELECT queen.dequeue('jobs')});
set_clock(-$year);
keeper_achieves(q{SELECT min(visible_at) < now() + '2 h' FROM queen.messages}, 'the keeper notices a clock that is behind');
is(kept('week'), 1, 'a clock that is behind deletes nothing');
sql(q{SELECT queen.push('week', '2')});
set_clock(-$hour);
is(kept('week'), '1 2', 'nor does a partial correction');
set_clock(0);
is(kept('week') . popped('week'), '1 2', 'after the correction, messages have their true age');
is(sql(q{SELECT count(*) FROM queen.messages WHERE visible_at > now() + '23 h'}), 1, 'and a postponed job has its time');

is(sql('SELECT * FROM queen.verify()'), '', 'the tables agree');
check_log($node);
done_testing();
