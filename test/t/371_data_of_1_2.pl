# What version 1.2 has stored works after the update, which also chooses the compression of content.
# tier: long
# releases: 1.2
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use OldRelease;
use Queen;
use Test::More;

need_releases('1.2');
turn_off(qw(cleanup));    # the test runs it by hand

my $node = with_clock(sub { new_old_node('main', '1.2', no_extension => 1, settings => "autovacuum = off\nqueen.timers = off\n" . clock_settings()) });
my $database = 'postgres';

sub sql { return $node->safe_psql($database, $_[0]) }

sub new_database
{
	$node->safe_psql('postgres', 'CREATE DATABASE ' . ($database = shift));
	sql(q{CREATE EXTENSION queen VERSION '1.2';} . (shift // ''));
}

sub update { $database = shift; sql((shift // '') . 'ALTER EXTENSION queen UPDATE') }

sub complete { sql(q{SELECT queen.ack(lease) FROM queen.pop('log', 'a', 1)}) }
sub kept_after { advance_clock($_[0] * 3600); return sql(q{CALL queen.maintain(); SELECT count(*) FROM queen.peek('log', max_messages => 1000)}) }
sub delay { sql(qq{SELECT queen.enqueue_array('q', ARRAY['{"n": $_[0], "a": 1e1}'], dedup_keys => '{$_[0]}', delay => '1 h')}) }

my $has_lz4 = sql(q{SELECT 'lz4' = ANY (enumvals) FROM pg_settings WHERE name = 'default_toast_compression'}) eq 't';
my $has_cluster = sql("SELECT count(*) FROM pg_available_extensions WHERE name = 'plproxy'");
my $pglz = 'SET default_toast_compression = pglz;';    # the default before PostgreSQL 19
my $enqueue = q{DO $$ BEGIN PERFORM queen.enqueue_array('q', ARRAY(
	SELECT format('{"job_class":"Mail","pad":"%s"}', repeat('x', size)) FROM unnest('{100, 1000, 9000}'::int[]) size)); END $$;};
my $methods = q{SELECT string_agg(coalesce(pg_column_compression(message_text), 'none'), ' ' ORDER BY enqueue_order) FROM queen.messages};
my $with_lz4 = q{SELECT count(*) FROM pg_attribute WHERE attcompression = 'l'};
my %choices = (pglz => 'COMPRESSION pglz', none => 'STORAGE EXTERNAL');

# ---- version 1.2 ----

new_database('completed', 'ALTER TABLE queen.log_cursors ADD mine int');
sql(q{SELECT queen.push('log', '1')}) foreach 1 .. 3;
complete();
is(kept_after(25), 2, 'version 1.2 deletes a completed event');
complete();

new_database('leased', q{SELECT queen.push('q', '1', p::text) FROM generate_series(1, 100) p});
my $leases = sql(q{SELECT array_agg(lease) FROM unnest('{a, b}'::text[]) g, queen.pop('q', g, 1000, max_partitions => 1000, lease_time => '1 h')});
sql('ALTER TABLE queen.log_cursors ADD mine int DEFAULT 7; ALTER TABLE queen.log_cursors ALTER mine DROP DEFAULT');

new_database('delayed', 'ALTER TABLE queen.log_timers ADD own integer DEFAULT 1, ADD other integer DEFAULT 2');
delay($_) foreach 2, 3;

new_database('typed', q{SELECT queen.enqueue_many('q', '[{"message": {"job_class": "A"}}, {"message": 1, "headers": {"queen_type": "A"}}, {"message": 2}]')});
new_database('running', q{
	ALTER TABLE queen.messages ADD note text;
	SELECT queen.enqueue('q', '1');
	CREATE TABLE running AS SELECT message_id, receipt FROM queen.dequeue('q', visibility => '6 h')});
new_database('timeouts', q{
	SELECT queen.create_queue('chosen', 'work', '{"visibility_timeout": "5 s"}'), queen.declare_queue('declared', 'log', '{"lease_time": "1 min"}'),
		queen.create_queue('long', 'work', '{"visibility_timeout": "1 h"}'), queen.enqueue('plain', '1')});
new_database('chosen');
new_database('compressed', "$pglz $enqueue");
new_database("column_$_", "ALTER TABLE queen.messages ALTER message_text SET $choices{$_}") foreach keys %choices;
new_database('proxy', q{CREATE EXTENSION queen_cluster VERSION '1.2' CASCADE; ALTER TABLE queen_cluster.outbox ADD payload integer}) if $has_cluster;

with_clock(sub { restart_on($node, 'today') });

# ---- tables with columns of users ----

update('leased');
is(sql("SELECT queen.ack_all('$leases'); SELECT count(mine) FROM queen.log_cursors"), "200\n200", 'leases are found in an altered table');

update('running');
is(sql(q{SELECT outcome FROM running, queen.await_step(message_id, receipt, 'approval'); SELECT queen.signal_job('q', message_id, 'approval') FROM running;
	SELECT attempt FROM queen.dequeue('q')}), "waiting\nsignalled\n1", 'a job that ran during the update can wait');

update('delayed');
delay(4);
sql(q{UPDATE queen.log_timers SET message_text = message, message = NULL WHERE message -> 'n' <> '4'});
is(sql(qq{CALL queen.erase('q', containing => '{"n": 2}') \\gset\nSELECT count(*) FROM queen.log_timers}), 2, "a timer's text is found behind the columns of a user");
sql(q{UPDATE queen.log_timers SET deliver_at = now() - interval '1 min'; SELECT queen.fire_timers()});
is(sql(q{SELECT message FROM queen.dequeue_many('q', 10)}), qq({"a": 10, "n": 3}\n{"a": 10, "n": 4}), 'and delivered from there');

update('completed');
complete();
is(kept_after(23) . kept_after(2), '10', 'only what was completed before the update counts from its push');

update('typed');
is(sql(q{SELECT count(*) FROM queen.list_jobs('q', headers => '{"queen_type": "A"}')}), 2, 'old jobs are selected by their type');

update('timeouts');
is(sql(q{SELECT string_agg(options ->> 'worker_timeout', ' ' ORDER BY queue) FROM queen.describe_queues()}), '00:00:00 00:00:00 00:05:00 00:05:00',
	'a timeout that was chosen is not overruled by worker_timeout');

# ---- compression ----

update('chosen', $pglz);
is(sql($with_lz4), '0', 'an update follows a default that was set');

update('compressed');
is(sql("$enqueue $methods"), 'none none pglz none ' . ($has_lz4 ? 'lz4 lz4' : 'none pglz'), 'after an update, new jobs are compressed as in a new installation');
is(sql(q{SELECT count(*), count(DISTINCT message) FROM queen.dequeue('q', 10)}), '6|3', 'old and new jobs are delivered alike');

foreach my $method (sort keys %choices)
{
	update("column_$method");
	is(sql("$enqueue $methods"), "none none $method", "a column keeps $choices{$method}");
}

SKIP:
{
	skip 'not available: PL/Proxy', 1 unless $has_cluster;

	update('proxy');
	sql('ALTER EXTENSION queen_cluster UPDATE');
	is(sql("$with_lz4 AND attrelid = 'queen_cluster.outbox'::regclass"), $has_lz4 ? 3 : 0, "an update compresses the outbox, and skips a user's column");
}

check_log($node);
$node->stop;
done_testing();
