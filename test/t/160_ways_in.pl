# Options of cron rules across an update, a restore and an open transaction, and a large call of enqueue_many.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('main', no_extension => 1);
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };

# Let the rule be due once.
sub occur
{
	$sql->('UPDATE queen.log_timer_rules SET next_at = now(); UPDATE queen.log_timers SET deliver_at = now()');
	wait_for_sql($node, q{SELECT queen.fire_timers() >= 0 AND next_at > now() + '1 day' FROM queen.log_timer_rules}, 'the occurrence');
}
my $declare = q{SELECT queen.declare_cron('q', 'r', '@every 8760h', payload => '\x00ff', options => '{"priority": "high", "skip_while": "waiting"}')};
my $rule = q{SELECT payload, options, skipped FROM queen.list_cron_rules('q')};

# Users have added columns to the table of version 1.1, so those of the update follow theirs.
$sql->(q{CREATE EXTENSION queen VERSION '1.1';
	ALTER TABLE queen.log_timer_rules ADD gone integer, ADD team text DEFAULT 'ops';
	ALTER TABLE queen.log_timer_rules DROP gone;
	SELECT queen.create_queue('q', 'work'), queen.schedule_cron('q', 'r', '@every 8760h', '1')});
occur();
is($sql->(q{SELECT message, queen.acknowledge(message_id, receipt) FROM queen.dequeue('q')}), '1|t', 'a rule fires before the update');
$sql->(q{UPDATE queen.log_timer_rules SET team = 'sales'; ALTER EXTENSION queen UPDATE});
$sql->($declare);
occur() for 1 .. 2;
is($sql->($rule), '\x00ff|{"priority": "high", "skip_while": "waiting"}|1', 'options work after the columns of users');
is($sql->('SELECT team, payload, skipped FROM queen.log_timer_rules'), 'sales|\x00ff|1', 'and all values are in their own columns');
is($sql->(q{SELECT queen.declare_cron('other', 'r', '@every 8760h', payload => '\x01') IS NULL;
	SELECT team, payload FROM queen.log_timer_rules WHERE queue = 'other'; SELECT queen.unschedule_cron('other', 'r')}),
	"f\nops|\\x01\ncancelled", 'also in a new rule');
is($sql->('SELECT object FROM queen.verify()'), 'column log_timer_rules.team', 'verify reports only the column of users');
like($sql->('SELECT string_agg(s::text, chr(10)) FROM queen.status() s'), qr/(?<!, )log_timer_rules\.team(?!, log_timer)/, 'and so does status');

my $worker = background($node);
is($worker->query_safe(q{BEGIN; SELECT payload, priority FROM queen.dequeue('q')}), '\x00ff|high', 'a worker takes the job');
occur();
is($sql->(q{SELECT skipped, (SELECT count(*) FROM queen.messages) FROM queen.list_cron_rules('q')}), '1|2',
	'a job does not count as waiting while the transaction that took it is open');
$worker->query_safe('COMMIT');
$worker->quit;

$sql->('ALTER TABLE queen.log_timer_rules DROP team');
my $dump = $node->basedir . '/dump.sql';
system_or_bail('pg_dump', '-f', $dump, $node->connstr('postgres'));
$sql->('DROP EXTENSION queen; DROP SCHEMA IF EXISTS queen');
system_or_bail('psql', '-Xq', '-v', 'ON_ERROR_STOP=1', '-o', '/dev/null', '-f', $dump, $node->connstr('postgres'));
occur();
is($sql->($rule), '\x00ff|{"priority": "high", "skip_while": "waiting"}|2', 'a restored rule still knows its last job');

# Jobs of every sort. A trigger measures the backend's memory while the last one is added.
my $jobs = 20000;
is( $sql->(qq{
	CREATE TABLE jobs AS SELECT jsonb_agg(jsonb_build_object('payload', encode(int8send(i), 'base64'), 'key', 'k' || i % 7, 'max_attempts', 3,
		'dedup_key', CASE WHEN i % 3 = 0 THEN (i / 6)::text END, 'delay', i % 2 * 3600, 'ttl', '1 day')) AS jobs FROM generate_series(1, $jobs) i;
	CREATE TABLE memory (bytes numeric);
	CREATE FUNCTION measure() RETURNS trigger LANGUAGE plpgsql AS
		'BEGIN INSERT INTO memory SELECT sum(total_bytes) FROM pg_backend_memory_contexts; RETURN NEW; END';
	CREATE TRIGGER measure BEFORE INSERT ON queen.messages FOR EACH ROW WHEN (NEW.payload = int8send(5994)) EXECUTE FUNCTION measure();
	SELECT count(*), count(*) FILTER (WHERE duplicate) FROM jobs, queen.enqueue_many('large', jobs);
	SELECT bytes - (SELECT sum(total_bytes) FROM pg_backend_memory_contexts) < 600 * $jobs FROM memory}),
	"$jobs|3332\nt", 'a large call needs little more memory than its argument');

done_testing();
