# What versions 1.0 and 1.1 have stored works after the update, also in tables to which users have added columns.
# tier: long
# releases: 1.0 1.1
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use OldRelease;
use Queen;
use Test::More;

need_releases(qw(1.0 1.1));
turn_off(qw(cleanup));    # the test runs it by hand

my $node = with_clock(sub { new_old_node('main', '1.0', settings => "autovacuum = off\nqueen.timers = off\n" . clock_settings()) });
my $database = 'postgres';

sub sql { return $node->safe_psql($database, $_[0]) }

sub new_database
{
	$node->safe_psql('postgres', 'CREATE DATABASE ' . ($database = shift));
	sql(q{CREATE EXTENSION queen VERSION '1.1';} . shift);
}

sub update { $database = shift; return ($node->psql($database, 'ALTER EXTENSION queen UPDATE', on_error_die => 1))[2] }

# ---- version 1.0 ----

sql(q{
	SELECT queen.create_queue('notifying', options => '{"notify": true}');
	SELECT queen.enqueue_batch('w', '[1, 2]'); SELECT queen.push('l', '0', p) FROM unnest('{a, b}'::text[]) p});
is(sql(q{SELECT count(*) FROM queen.dequeue('w', 1, '1 h'), queen.pop('l', lease_time => '1 h')}), 1, 'version 1.0 has leases');
my $channel = q{SELECT queen.notify_channel('notifying')};
my $computed = sql(q{SELECT 'queen_' || lpad(to_hex(hashtextextended('notifying', uuid_hash_extended('00000000-0000-0000-0000-000000000000', 0))), 16, '0')});
is(sql($channel), $computed, 'anybody can compute its channels');

# ---- version 1.1 ----

with_clock(sub { restart_on($node, '1.1') });

my $take = q{SELECT (SELECT count(*) FROM queen.dequeue('rate', 1000, '1 h')), (SELECT count(*) FROM queen.dequeue('busy', 1000, '1 h'))};
new_database('limits', q{
	SELECT queen.create_queue('rate', 'work', '{"rate_limit_per_key": 1, "rate_interval_per_key": "1 day"}');
	SELECT queen.create_queue('busy', 'work', '{"max_in_flight_per_key": 1}');
	SELECT queen.enqueue(q, '0', key => 'k' || n % 600) FROM unnest('{rate, busy}'::text[]) q, generate_series(1, 1200) n});
is(sql($take), '600|600', 'version 1.1 delivers a job of each key');

my $samples = q{SELECT tablename || '.' || attname FROM pg_stats s WHERE schemaname = 'queen' AND (s::text LIKE '%secret%' OR attname IN ('blob', 'key_hash')) ORDER BY 1};
my $columns = q{
	SELECT attrelid::regclass, attname, attcollation, attstorage, attcompression, pg_relation_filenode(attrelid) FROM pg_attribute
	WHERE attrelid IN ('queen.log_segments'::regclass, 'queen.dead_letters'::regclass) AND attname IN ('blob', 'error', 'message') ORDER BY 1, 2};
new_database('sampled', q{
	ALTER TABLE queen.dead_letters ALTER message SET COMPRESSION pglz, ALTER error SET COMPRESSION pglz;
	CREATE VIEW own AS SELECT headers FROM queen.dead_letters;
	SELECT queen.create_queue('jobs', 'work', '{"max_delivery_attempts": 1}');
	SELECT queen.enqueue('jobs', '"secret"', headers => '{"a": "secret"}', dedup_key => 'k' || n), queen.push('log', '"secret"', 'p' || n),
		queen.schedule('log', 'secret' || n, '"secret"', delay => '1 day')
	FROM generate_series(1, 4) n;
	SELECT queen.reject(message_id, receipt, 'secret') FROM queen.dequeue('jobs', 2);
	ANALYZE});
like(sql($samples), qr/dead_letters\.error.*log_segments\.blob.*log_timers\.timer_key.*messages\.message/s, 'version 1.1 samples content');
my $columns_before = sql($columns);

new_database('rules', q{
	ALTER TABLE queen.log_timer_rules ADD gone integer, ADD team text DEFAULT 'ops';
	ALTER TABLE queen.log_timer_rules DROP gone;
	SELECT queen.create_queue('q', 'work'), queen.schedule_cron('q', 'r', '@every 8760h', '1');
	UPDATE queen.log_timer_rules SET team = 'sales'});

sub send_keys { return "ARRAY(SELECT queen.push_batch('keyed', jsonb_agg(n), dedup_keys => jsonb_agg('k' || n)) FROM generate_series(1, $_[0]) n)" }
foreach my $name (qw(plain widened))
{
	new_database($name, q{SELECT queen.create_queue('keyed', options => '{"dedup_window": "1 day"}'), queen.enqueue('jobs', '1', ttl => '1 day'); SELECT } . send_keys(10));
	sql("ALTER TABLE queen.$_ ADD mine int DEFAULT 1") foreach $name eq 'widened' ? qw(log_txns messages) : ();
}

with_clock(sub { restart_on($node, 'today') });

# ---- leases and limits ----

update('postgres');
sql(q{SELECT queen.configure(q, '{"max_in_flight": 1}') FROM unnest('{w, l}'::text[]) q});
is(sql(q{SELECT count(*) FROM queen.dequeue('w'); SELECT count(*) FROM queen.pop('l')}), "0\n0", 'leases from version 1.0 count');

update('limits');
sql(q{SELECT queen.complete(message_id, receipt) FROM queen.messages JOIN queen.queues USING (log_id) WHERE name = 'busy' AND receipt IS NOT NULL LIMIT 5});
is(sql($take), '0|5', 'the update keeps the counts of keys');

# ---- statistics on content ----

my $warnings = update('sampled');
is(sql($samples), 'dead_letters.headers', 'the update discards the samples, unless a view uses the column');
like($warnings, qr/WARNING:  pg_stats still shows samples of column headers of table queen\.dead_letters/, 'which it reports');
is(sql($columns), $columns_before, 'it rewrites no table, and keeps collations, storage and compression');
my ($remedy) = $warnings =~ /run (ALTER TABLE .*), and put it back/;
is(sql("DROP VIEW own; $remedy; ANALYZE; $samples"), '', 'its hint discards the rest, and ANALYZE collects no more');
is(sql(q{SELECT queen.count_timers('log'), (SELECT count(*) FROM queen.dequeue('jobs', 10)), (SELECT count(*) FROM queen.verify())}), '4|2|0', 'the queues go on');

# ---- cron rules, whose later columns follow those of users ----

sub occur
{
	sql('UPDATE queen.log_timer_rules SET next_at = now(); UPDATE queen.log_timers SET deliver_at = now()');
	wait_until(sub { sql(q{SELECT queen.fire_timers() >= 0 AND next_at > now() + '1 day' FROM queen.log_timer_rules}) eq 't' }, 'the occurrence');
}

update('rules');
occur();
is(sql(q{SELECT message, queen.complete(message_id, receipt) FROM queen.dequeue('q')}), '1|t', 'a rule of version 1.1 fires');
sql(q{SELECT queen.declare_cron('q', 'r', '@every 8760h', payload => '\x00ff', options => '{"priority": "high", "skip_while": "waiting"}')});
occur() for 1 .. 2;
is(sql(q{SELECT payload, options, skipped FROM queen.list_cron_rules('q')}), '\x00ff|{"priority": "high", "skip_while": "waiting"}|1',
	'options work after the columns of users');
is(sql('SELECT team, payload, skipped FROM queen.log_timer_rules'), 'sales|\x00ff|1', 'and all values are in their own columns');
is(sql(q{SELECT queen.declare_cron('other', 'r', '@every 8760h', payload => '\x01') IS NULL; SELECT team, payload FROM queen.log_timer_rules WHERE queue = 'other'}),
	"f\nops|\\x01", 'also in a new rule');
is(sql('SELECT object FROM queen.verify()'), 'column log_timer_rules.team', 'verify reports only the column of users');
like(sql('SELECT string_agg(s::text, chr(10)) FROM queen.status() s'), qr/(?<!, )log_timer_rules\.team(?!, log_timer)/, 'and so does status');

# ---- dedup keys and jobs ----

foreach my $name (qw(plain widened))
{
	update($name);
	sql('SELECT ' . send_keys(20) . q{; SELECT queen.enqueue_array('jobs', '{2}', ttl => '1 day')});
	is(sql('SELECT count(blob), count(*) - count(blob) FROM queen.log_txns'), '1|10', "$name: the runs and rows of keys");
	is(sql('SELECT ' . send_keys(20) . q{ = array_agg(message_id ORDER BY message), count(*) FROM queen.peek('keyed', max_messages => 1000)}), 't|20', "$name: old and new keys count");
	is(sql("SELECT count(*) FROM queen.peek('keyed', max_messages => 1000)"), 20, "$name: and no duplicate was stored");
	is(sql(q{SELECT count(*) FROM queen.list_jobs('jobs', matching => '$ > 0')}), 2, "$name: jobs from before and after the update are found");
}
advance_clock(8 * 24 * 3600, 'wall');
is($node->safe_psql($_, 'CALL queen.maintain(); SELECT count(*) FROM queen.messages'), 0, "$_: the jobs expire") foreach qw(plain widened);

# ---- channels, as docs/reference/security.md describes ----

$database = 'postgres';
is(sql($channel), $computed, 'the update keeps the channels of version 1.0');
sql(q{SELECT setval('queen.channel_secret', ('x' || md5(gen_random_uuid()::text))::bit(63)::bigint)});
with_clock(sub { $node->restart });
my $listener = background($node);
my $heard;
$listener->query_safe("LISTEN $computed; LISTEN " . sql($channel));
wait_until(sub { ($heard = $listener->query_safe("SELECT queen.push('notifying', '1')")) =~ /notification/ }, 'a notification');
like($heard, qr/notification "${\ sql($channel)}"/, 'with a secret, the new channel is notified');
unlike($heard, qr/$computed/, 'and the old one is not');
$listener->quit;

check_log($node);
$node->stop;
done_testing();
