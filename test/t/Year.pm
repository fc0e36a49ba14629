# Year.pm: a database on default settings with work of every kind that waits, and the check that a year has destroyed none.
package Year;

use strict;
use warnings;

use Clock;
use Exporter 'import';
use PostgreSQL::Test::Utils;
use Test::More;

our @EXPORT = qw(fill_waiting_work restore_copy let_a_year_pass check_chosen_ends check_waiting_work);

# Only with calls that version 1.4 has, too.
sub fill_waiting_work
{
	my ($node) = @_;

	$node->safe_psql('postgres', <<~'END');
		SELECT queen.enqueue('jobs', '"dead"');
		SELECT queen.fail(message_id, receipt, 'no') FROM queen.dequeue('jobs');
		SELECT queen.enqueue('jobs', '"retrying"');
		SELECT queen.retry(message_id, receipt, '1 hour') FROM queen.dequeue('jobs');
		SELECT queen.enqueue('jobs', '"postponed"');
		SELECT queen.postpone(message_id, receipt, '1 hour') FROM queen.dequeue('jobs');
		SELECT queen.enqueue('jobs', '"abandoned"');
		SELECT queen.dequeue('jobs', visibility => '1 hour');
		SELECT queen.enqueue('jobs', '"ready"'), queen.enqueue('jobs', '"keyed"', key => 'k', dedup_key => 'once');
		SELECT queen.enqueue('jobs', '"delayed"', delay => '1 day'), queen.schedule('jobs', 'k', '"timer"', delay => '1 day');
		SELECT queen.declare_cron('jobs', 'rule', '@every 24h', '"cron"');

		SELECT queen.enqueue('paused', '1'), queen.pause('paused');
		SELECT queen.enqueue('approvals', '1', dedup_key => 'order');
		SELECT queen.save_step(message_id, receipt, 'charge'), queen.await_step(message_id, receipt, 'approval') FROM queen.dequeue('approvals');
		SELECT queen.enqueue_flow('[{"queue": "parts", "name": "a", "message": 1}, {"queue": "parts", "name": "b", "message": 2},
			{"queue": "whole", "needs": ["a", "b"], "message": 3}]');
		SELECT queen.complete(message_id, receipt, '"first"') FROM queen.dequeue('parts');

		SELECT queen.subscribe('events', 'quick'), queen.subscribe('events', 'idle');
		SELECT queen.push('events', '1'), queen.push('events', '2'), queen.push('unread', '1', 'p');
		SELECT queen.nack(lease, msg_offset, dead => true) FROM queen.pop('events', 'quick', 1);
		SELECT queen.pop('events', 'quick', auto_ack => true);

		-- what somebody has chosen, also the old defaults, shows that the clean-up has come by
		SELECT queen.create_queue('chosen', 'work', '{"message_ttl": "7 days", "dead_retention": "14 days"}');
		SELECT queen.enqueue('chosen', '1');
		SELECT queen.fail(message_id, receipt) FROM queen.dequeue('chosen');
		SELECT queen.enqueue('chosen', '2'), queen.enqueue('jobs', '"week"', ttl => '7 days'), queen.enqueue('jobs', '"day"', ttl => '1 day');
		END
}

sub restore_copy
{
	my ($node, $dump, $database) = @_;

	$node->safe_psql('postgres', "CREATE DATABASE $database");
	system_or_bail('pg_restore', '--exit-on-error', '-d', $node->connstr($database), $dump);
}

# The delayed jobs arrive in the first half, and wait through the second.
sub let_a_year_pass
{
	my ($node, @databases) = @_;

	for (1, 2)
	{
		advance_clock(184 * 24 * 3600);
		$node->safe_psql($_, "SELECT queen.fire_timers();\nCALL queen.maintain()") foreach @databases;
	}
}

sub check_chosen_ends
{
	my ($node, $database, $name) = @_;

	is($node->safe_psql($database, q{SELECT count(*) FROM queen.messages WHERE message IN ('"week"', '"day"') OR log_id = (SELECT log_id FROM queen.queues WHERE name = 'chosen')
		UNION ALL SELECT count(*) FROM queen.dead_letters WHERE queue = 'chosen'}), "0\n0", "$name: what was given a time to live or a retention is gone");
}

# This uses the work up.
sub check_waiting_work
{
	my ($node, $database, $name) = @_;
	my $sql = sub { $node->safe_psql($database, $_[0]) };

	is($sql->(q{SELECT string_agg(message #>> '{}', ' ' ORDER BY message) FROM queen.list_jobs('jobs', 'ready, retrying') WHERE expires_at IS NULL}),
		'abandoned cron cron delayed keyed postponed ready retrying timer', "$name: every job is listed, without an expiry");
	is($sql->(q{SELECT queen.enqueue('jobs', '"duplicate"', dedup_key => 'once') IN (SELECT message_id FROM queen.list_jobs('jobs') WHERE message = '"keyed"')}),
		't', "$name: a dedup key holds");
	is($sql->(q{SELECT count(*) FROM generate_series(1, 20) n, queen.dequeue('jobs', sign(n)::int) WHERE queen.complete(message_id, receipt)}), 9, "$name: each job runs");
	is($sql->(q{SELECT count(*) FROM queen.list_jobs('paused', 'ready')}), 1, "$name: a pause loses nothing");
	is($sql->(q{SELECT string_agg(concat(queue, ' ', message), ', ' ORDER BY queue) FROM queen.dead_letters WHERE queue <> 'chosen'}),
		'events 1, jobs "dead"', "$name: the dead letters are there, and no others");
	is($sql->(q{SELECT count(*) FROM queen.pop('events', 'idle', 10) UNION ALL SELECT count(*) FROM queen.pop('unread', 'new', 10)}), "2\n1", "$name: so are the unread events");

	$sql->(q{SELECT queen.signal_by_key('approvals', 'order', 'approval'), queen.complete(message_id, receipt, '"second"') FROM queen.dequeue('parts');
		SELECT queen.fire_timers()});
	is($sql->(q{SELECT (queen.await_step(message_id, receipt, 'charge')).outcome FROM queen.dequeue('approvals')}), 'saved', "$name: a signal wakes a job, which has its steps");
	is($sql->(q{SELECT jsonb_path_query_array(result, '$.jobs[*].result') FROM queen.dequeue('whole'), queen.await_step(message_id, receipt, 'needs')}),
		'["first", "second"]', "$name: a flow goes on, with all results");
	is($sql->('SELECT count(*) FROM queen.verify()'), 0, "$name: nothing is damaged");
}

1;
