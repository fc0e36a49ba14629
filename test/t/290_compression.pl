# Content is compressed with lz4 where the server has it, unless its owner has chosen otherwise.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('compression', settings => "autovacuum = off\nqueen.timers = off");
my $database = 'postgres';

sub sql { return $node->safe_psql($database, $_[0]); }

sub new_database
{
	$node->safe_psql('postgres', 'CREATE DATABASE ' . ($database = shift));
	sql(shift);
}

my $has_lz4 = sql(q{SELECT 'lz4' = ANY (enumvals) FROM pg_settings WHERE name = 'default_toast_compression'}) eq 't';
my ($large, $medium) = $has_lz4 ? ('lz4', 'lz4') : ('pglz', 'none');
my $pglz = 'SET default_toast_compression = pglz;';    # the default before PostgreSQL 19
my $functions = q{
	CREATE FUNCTION content(size integer) RETURNS text RETURN format('{"job_class":"Mail","pad":"%s"}', repeat('x', size));
	CREATE FUNCTION method(value anyelement) RETURNS text LANGUAGE sql AS $$ SELECT coalesce(pg_column_compression(value), 'none') $$;};
my $enqueue = q{DO $$ BEGIN PERFORM queen.enqueue_array('q', ARRAY[content(100), content(1000), content(9000)]); END $$;};
my $methods = q{SELECT string_agg(method(message_text), ' ' ORDER BY enqueue_order) FROM queen.messages};
my $with_lz4 = q{SELECT count(*) FROM pg_attribute WHERE attcompression = 'l'};

is(sql("$functions $enqueue $methods"), "none $medium $large", 'a job is compressed unless it is small');
is(sql(q{SELECT array_agg(message::text) = ARRAY[content(100), content(1000), content(9000)] FROM queen.dequeue_many('q', 3, '1 h')
	WHERE queen.complete(message_id, receipt)}), 't', 'it is delivered as it came');
is(sql(q{SELECT completed FROM queen.pg_stat_queen_job_types WHERE type = 'Mail'}), '2', 'the type in a job of medium size is found');

sql(q{
	SELECT queen.create_queue('kept', 'work', '{"keep_finished": "1 day"}');
	SELECT queen.enqueue('kept', content(9000)::jsonb) FROM generate_series(1, 2);
	SELECT queen.complete(message_id, receipt, message) FROM queen.dequeue('kept', 1, '1 h');
	SELECT queen.fail(message_id, receipt, content(9000)) FROM queen.dequeue('kept', 1, '1 h');
	SELECT queen.enqueue_bytes('kept', content(9000)::bytea);
	SELECT queen.enqueue('kept', content(1000)::jsonb, delay => '1 h');
	SELECT queen.declare_cron('log', 'rule', '@daily', content(9000)::jsonb)});
my $everywhere = q{
	SELECT DISTINCT unnest(ARRAY[method(m.payload), method(f.message), method(f.result), method(d.message), method(d.error), method(a.error), method(r.message)])
	FROM queen.messages m, queen.finished_jobs f, queen.dead_letters d, queen.job_attempts a, queen.log_timer_rules r WHERE a.error IS NOT NULL};
is(sql($everywhere), $large, 'so are bytes, the history, dead letters and rules');
is(sql(q{SELECT method(message) FROM queen.log_timers WHERE queue = 'kept'}), $medium, 'and delayed jobs');

sql(q{
	SELECT queen.run_job('corrected', queen.enqueue('corrected', '0', delay => d), d, content(1000)::jsonb) FROM unnest('{0, 1 h}'::interval[]) d;
	SELECT queen.import_queue('imported', string_agg(line, E'\n'), new_ids => true) FROM queen.export_queue('corrected') line});
foreach my $queue ('corrected', 'imported')
{
	my $method = 'CASE WHEN message IS NULL THEN method(message_text) ELSE method(message) END';

	is(sql("SELECT $method FROM queen.messages JOIN queen.queues USING (log_id) WHERE name = '$queue'; SELECT $method FROM queen.log_timers WHERE queue = '$queue'"),
		"$medium\n$medium", "and $queue jobs, ready or delayed");
	sql("SELECT queen.cancel_job(queue, message_id) FROM queen.list_jobs('$queue')");
}

my ($dump) = run_command([ 'pg_dump', $node->connstr('postgres') ]);
new_database('restored', $dump);
is(sql($everywhere), $large, 'a restore compresses them, too');

# a server that was built without lz4 differs in this list
new_database('lacking', q{
	SET allow_system_table_mods = on;
	ALTER VIEW pg_settings RENAME TO real_settings;
	CREATE VIEW pg_catalog.pg_settings AS SELECT name, setting, source, array_remove(enumvals, 'lz4') AS enumvals FROM real_settings});
sql("$pglz $dump");
is(sql("$with_lz4; $everywhere"), "0\npglz", 'a server without lz4 restores the same dump');

new_database('chosen', "$pglz CREATE EXTENSION queen");
is(sql("$pglz $functions $enqueue $methods"), 'none none pglz', 'an installation follows a default that was set');

$node->stop;
done_testing();
