# Options of cron rules across a restore and an open transaction, and a large call of enqueue_many.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('main');
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };

# Let the rule be due once.
sub occur
{
	$sql->('UPDATE queen.log_timer_rules SET next_at = now(); UPDATE queen.log_timers SET deliver_at = now()');
	wait_for_sql($node, q{SELECT queen.fire_timers() >= 0 AND next_at > now() + '1 day' FROM queen.log_timer_rules}, 'the occurrence');
}
my $declare = q{SELECT queen.declare_cron('q', 'r', '@every 8760h', payload => '\x00ff', options => '{"priority": "high", "skip_while": "waiting"}')};
my $rule = q{SELECT payload, options, skipped FROM queen.list_cron_rules('q')};

$sql->($declare);
occur() for 1 .. 2;
is($sql->($rule), '\x00ff|{"priority": "high", "skip_while": "waiting"}|1', 'a run is skipped while the last job waits');

my $worker = background($node);
is($worker->query_safe(q{BEGIN; SELECT payload, priority FROM queen.dequeue('q')}), '\x00ff|high', 'a worker takes the job');
occur();
is($sql->(q{SELECT skipped, (SELECT count(*) FROM queen.messages) FROM queen.list_cron_rules('q')}), '1|2',
	'a job does not count as waiting while the transaction that took it is open');
$worker->query_safe('COMMIT');
$worker->quit;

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
