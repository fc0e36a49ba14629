# Updates: whatever release an installation began with, ALTER EXTENSION queen UPDATE ends in what a new installation has, with what
# the queues held. The same for a dump.
# tier: long
# releases: 1.0 1.1 1.2 1.3 1.4
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Catalog;
use OldRelease;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my @releases = qw(1.0 1.1 1.2 1.3 1.4);

need_releases(@releases);

my $node = new_node('upgrade', no_extension => 1);
my $newest = $node->safe_psql('postgres', q{SELECT default_version FROM pg_available_extensions WHERE name = 'queen'});

$node->safe_psql('postgres', 'CREATE ROLE somebody');
$node->safe_psql('postgres', 'CREATE DATABASE fresh');
$node->safe_psql('fresh', 'CREATE EXTENSION queen');
my $fresh = catalog_of($node, 'fresh');

is($node->safe_psql('fresh', q{SELECT state FROM queen.status() WHERE item = 'version'}), $newest, 'library and control file are of one version');

# ---- the comparison sees whatever an update script can forget ----

my %differences = (
	'a function' => 'ALTER EXTENSION queen DROP FUNCTION queen.release(uuid); DROP FUNCTION queen.release',
	'a member' => 'ALTER EXTENSION queen DROP FUNCTION queen.release(uuid)',
	'a comment on a function' => q{COMMENT ON FUNCTION queen.status() IS 'other'},
	'a function for PUBLIC' => 'GRANT EXECUTE ON FUNCTION queen.pop TO PUBLIC',
	'a function for a role' => 'REVOKE EXECUTE ON FUNCTION queen.status() FROM pg_monitor',
	'costs and rows of a function' => 'ALTER FUNCTION queen.describe_queues ROWS 7',
	'an owner' => 'ALTER TABLE queen.queues OWNER TO somebody',
	'a column' => 'ALTER TABLE queen.log_starts ADD COLUMN more int',
	'the place of a column' => 'ALTER TABLE queen.log_starts ADD COLUMN more int; ALTER TABLE queen.log_starts DROP COLUMN more',
	'a type of a column' => 'ALTER TABLE queen.dead_letters ALTER COLUMN attempts TYPE bigint',
	'a default' => 'ALTER TABLE queen.queues ALTER COLUMN created_at SET DEFAULT now()',
	'not null' => 'ALTER TABLE queen.queues ALTER COLUMN created_at DROP NOT NULL',
	'a collation' => 'ALTER TABLE queen.dead_letters ALTER COLUMN error TYPE text COLLATE "POSIX"',
	'a storage' => 'ALTER TABLE queen.log_segments ALTER COLUMN blob SET STORAGE EXTENDED',
	'a comment on a column' => q{COMMENT ON COLUMN queen.dead_letters.error IS 'other'},
	'an index' => 'DROP INDEX queen.dead_letters_queue_id_dead_id_idx',
	'an order of an index' => 'DROP INDEX queen.dead_letters_queue_id_dead_id_idx; '
		. 'CREATE INDEX dead_letters_queue_id_dead_id_idx ON queen.dead_letters (queue_id DESC, dead_id)',
	'a constraint' => 'ALTER TABLE queen.queues ADD CONSTRAINT more CHECK (queue_id > 0)',
	'a name of a constraint' => 'ALTER TABLE queen.queues RENAME CONSTRAINT queues_tenant_name_key TO other',
	'a storage parameter' => 'ALTER TABLE queen.log_cursors RESET (fillfactor)',
	'a storage parameter of the toast table' => 'ALTER TABLE queen.log_segments RESET (toast.vacuum_truncate)',
	'persistence' => 'ALTER TABLE queen.log_starts SET UNLOGGED',
	'bounds of a sequence' => 'ALTER SEQUENCE queen.group_ids NO MAXVALUE',
	'a sequence for PUBLIC' => 'GRANT USAGE ON SEQUENCE queen.group_ids TO PUBLIC',
	'a table for PUBLIC' => 'GRANT SELECT ON queen.dead_letters TO PUBLIC',
	'a column for PUBLIC' => 'GRANT SELECT (queue) ON queen.dead_letters TO PUBLIC',
	'the schema for PUBLIC' => 'GRANT USAGE ON SCHEMA queen TO PUBLIC',
	'a view' => 'CREATE OR REPLACE VIEW queen.pg_stat_queen_blocked AS SELECT b.*, NULL::int AS blocking_pid, NULL::text AS blocking_gid, NULL::timestamptz AS blocking_since FROM queen_internal.stat_blocked() b',
	'a type' => 'ALTER TYPE queen.message ADD ATTRIBUTE more int',
	'a comment on a type' => 'COMMENT ON TYPE queen.message IS NULL',
	'a trigger' => 'CREATE TRIGGER more BEFORE UPDATE ON queen.queues FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()',
	'what is dumped' => q{UPDATE pg_extension SET extconfig = extconfig[2:], extcondition = extcondition[2:] WHERE extname = 'queen'},
	'what is dumped of a table' => q{UPDATE pg_extension SET extcondition[1] = 'WHERE false' WHERE extname = 'queen'},
	'rights that a dump leaves out' => q{DELETE FROM pg_init_privs WHERE objoid = 'queen.status()'::regprocedure},
	'the version' => q{UPDATE pg_extension SET extversion = '0' WHERE extname = 'queen'},
	'rights on what comes later' => 'ALTER DEFAULT PRIVILEGES IN SCHEMA queen GRANT SELECT ON TABLES TO somebody',
);
foreach my $what (sort keys %differences)
{
	my $other = $node->safe_psql('fresh', "BEGIN; SET LOCAL client_min_messages = warning; $differences{$what}; " . catalog_query() . ' ROLLBACK;');
	isnt(compare_catalogs($fresh, $other), '', "the comparison sees: $what");
}
is(compare_catalogs($fresh, catalog_of($node, 'fresh')), '', 'and nothing where nothing is');

# ---- each release fills a database, with its own library ----

my $has_plproxy = $node->safe_psql('postgres', q{SELECT count(*) FROM pg_available_extensions WHERE name = 'plproxy'});
my $exports = q{SELECT line FROM unnest('{kept, packed}'::text[]) q, queen.export_queue(q) WITH ORDINALITY e (line, n) WHERE n > 1};
my @server = ('-h', $node->host, '-p', $node->port);
my $dumps = PostgreSQL::Test::Utils::tempdir;
my %exported;

sub create
{
	my ($database, $version, $statements) = @_;

	$node->safe_psql('postgres', qq{CREATE DATABASE "$database"});
	$node->safe_psql($database, "CREATE EXTENSION queen VERSION '$version'; SET client_min_messages = error; $statements");
}

sub fill
{
	my ($version) = @_;

	create($version, $version, q{
		SELECT count(queen.push('q', to_jsonb(n), 'p', dedup_key => n::text)) FROM generate_series(0, 3) n;
		SELECT queen.nack(lease, dead => true) FROM queen.pop('q', 'g');
		CREATE TABLE leased AS SELECT DISTINCT lease FROM queen.pop('q', 'g', max_messages => 2, lease_time => '1 h');
		SELECT count(*) FROM queen.enqueue_batch('jobs', '[1, 2]');
		CREATE TABLE taken AS SELECT message_id, receipt FROM queen.dequeue('jobs', 1, '1 h');
		SELECT queen.enqueue('old jobs', '1'), count(*) FROM queen.push_batch('old log', '[1, 2]');
		SELECT count(*) FROM queen.pop('old log', 'g', auto_ack => true);
		CREATE FUNCTION add() RETURNS uuid RETURN queen.enqueue('added', '1', ttl => '1 day');
		CREATE VIEW letters WITH (security_barrier) AS SELECT queen.seek('none', 'g', 0) WHERE false;
		SELECT queen.schedule('timed', 'later', '7', delay => '1 h'), queen.schedule_cron('rules', 'yearly', '0 0 1 1 *', '8')});
	$node->safe_psql($version, q{SELECT queen.enqueue('keyed', '1', dedup_key => 'k')}) if $version >= 1.1;
	if ($version >= 1.2)
	{
		$node->safe_psql($version, q{
			SELECT queen.declare_queue('kept', 'work', '{"keep_finished": "1 day"}'), queen.configure_key('kept', 'k', '{"max_in_flight_per_key": 2}');
			SELECT queen.enqueue_array('kept', '{1, 2, 3, 4}'), queen.enqueue_bytes('kept', 'bytes'), queen.push_many('packed', '{1, 2}');
			SELECT queen.complete(message_id, receipt, result => '5') FROM queen.dequeue('kept', 1, '1 h');
			SELECT queen.retry(message_id, receipt, '1 h', 'again') FROM queen.dequeue('kept', 1, '1 h');
			SELECT queen.postpone(message_id, receipt, '1 h') FROM queen.dequeue('kept', 1, '1 h');
			SELECT queen.fail(message_id, receipt, 'never') FROM queen.dequeue('kept', 1, '1 h')});
		$exported{$version} = $node->safe_psql($version, $exports);
	}
	if ($version >= 1.3)
	{
		$node->safe_psql($version, q{
			CREATE TABLE effects (step text);
			CREATE FUNCTION fulfil(job queen.delivery) RETURNS void LANGUAGE sql AS $$
				INSERT INTO effects SELECT 'charged' WHERE queen.save_step(job.message_id, job.receipt, 'charge');
				INSERT INTO effects SELECT 'shipped' WHERE (queen.await_step(job.message_id, job.receipt, 'approval')).outcome = 'signalled' $$;
			SELECT queen.declare_handler('orders', 'fulfil(queen.delivery)'), queen.enqueue('orders', '1');
			CALL queen.run_handlers('orders')});
		$node->poll_query_until($version, q{SELECT state = 'waiting' FROM queen.list_jobs('orders')}) or die 'the order does not wait';
	}
	$node->safe_psql($version, q{
		CREATE TABLE prices (id int PRIMARY KEY, price money); CREATE TABLE got (op text, price money);
		SELECT queen.declare_capture('prices', 'prices', '{"partitions": 1}'), queen.subscribe('prices', 'g'); INSERT INTO prices VALUES (1, 5)}) if $version >= 1.4;
	system_or_bail('pg_dump', @server, '-Fc', '-f', "$dumps/$version", $version);
	create("proxy$version", $version, "CREATE EXTENSION queen_cluster VERSION '$version' CASCADE") if $has_plproxy && $version >= 1.1;
}

# What that has stored goes on in this database.
sub check_data
{
	my ($version, $database, $what) = @_;
	my $sql = sub { $node->safe_psql($database, $_[0]) =~ s/\n/, /gr };

	# the default time to live is lifted
	is($node->safe_psql($database, $exports), $exported{$version} =~ s/^(\{"type":"job",.*"expires_at":")[^"]*"(,"ttl_chosen":false)?/${1}9999-01-01T00:00:00+00:00"/gmr,
		"$what: jobs in all states, their history and the limits of keys") if $version >= 1.2;
	is($sql->(q{
			SELECT count(queen.push('q', to_jsonb(n), 'p', dedup_key => n::text)) FROM generate_series(3, 5) n;
			SELECT queen.ack(lease) FROM leased;
			SELECT string_agg(message::text, ' ') FROM queen.pop('q', 'g', max_messages => 10);
			SELECT message FROM queen.search_dead('q')}),
		'3, 2, 3 4 5, 0', "$what: dedup keys, leases, events and dead letters");
	is($sql->(q{
			SELECT queen.complete(message_id, receipt) FROM taken;
			SELECT message FROM queen.dequeue('jobs', 10);
			SELECT message FROM queen.peek_timer('timed', 'later');
			SELECT count(*) FROM queen.list_cron_rules('rules');
			SELECT count(*) FROM queen.verify()}),
		't, 2, 7, 1, 0', "$what: receipts, jobs, timers and cron rules");
	is($sql->(q{SELECT FROM add(); SELECT message FROM queen.dequeue('added'); SELECT reloptions FROM pg_class WHERE relname = 'letters'}),
		'1, {security_barrier=true}', "$what: a function and a view whose calls have gained arguments");
	is($sql->(q{
			SELECT FROM queen.enqueue('old jobs', '2');
			SELECT d.before_update, queen.worker_report(w, json_build_array(json_build_object('id', id, 'lease', lease, 'outcome', 'complete'))) #>> '{answers, 0, status}'
			FROM gen_random_uuid() w,
				json_to_recordset(queen.worker_take(w, '{old jobs, old log}', '{NULL, g}', 3) -> 'deliveries') d (id uuid, lease uuid, before_update text)
			ORDER BY d.before_update COLLATE "C"}),
		'[true]|done, true|done, |done', "$what: workers complete old messages, and can tell them from new ones");
	is($sql->(q{SELECT FROM queen.enqueue('keyed', '2', dedup_key => 'k'); SELECT message FROM queen.dequeue('keyed', 10)}), '1', "$what: the dedup keys of jobs")
	  if $version >= 1.1;
	return if $version < 1.3;
	$sql->(q{SELECT queen.signal_job('orders', message_id, 'approval') FROM queen.list_jobs('orders'); CALL queen.run_handlers('orders')});
	ok($node->poll_query_until($database, 'TABLE effects ORDER BY 1', "charged\nshipped"), "$what: a handler resumes a waiting job after its saved step");
	is($sql->(q{SELECT value FROM queen.list_options('orders') WHERE name = 'max_delivery_attempts'}), 25, "$what: and has the standard retries");
	return if $version < 1.4;
	$sql->('ALTER TABLE prices ALTER price TYPE money USING price * 2; ALTER TABLE prices RENAME id TO key');
	ok($node->poll_query_until($database, q{
			INSERT INTO got SELECT message ->> 'op', (queen.event_row(NULL::prices, message)).price FROM queen.pop('prices', 'g', 10, auto_ack => true);
			SELECT DISTINCT op, price::numeric FROM got ORDER BY 1}, "c|5.00\nr|10.00"), "$what: a capture's waiting event, and its rows after a migration");
}

foreach my $version (@releases)
{
	restart_on($node, $version);
	fill($version);
}
create('busy', '1.4', q{
	SELECT queen.push('q', '1'), queen.schedule('q', 'k', '1', delay => '1 h');
	CREATE TABLE leased AS SELECT lease FROM queen.pop('q', 'g', lease_time => '1 h');
	CREATE VIEW next AS SELECT * FROM queen.pop('q', 'g', auto_ack => true);
	CREATE FUNCTION add() RETURNS uuid RETURN queen.enqueue('jobs', '3')});
create('reading', '1.4', q{SELECT queen.schedule('q', 'k', '1', delay => '1 h')});
create('older names', '1.4', q{
	CREATE VIEW queues AS SELECT * FROM queen.list_queues();
	CREATE VIEW letters AS SELECT * FROM queen.list_dead('q');
	CREATE FUNCTION finish(id uuid, receipt uuid) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN RETURN queen.acknowledge(id, receipt); END';
	CREATE FUNCTION clear() RETURNS bigint LANGUAGE plpgsql SET search_path = queen AS 'BEGIN RETURN purge_dead(current_user); END';
	CREATE FUNCTION queen.retry(id bigint) RETURNS bigint RETURN id});
restart_on($node, 'today');
like(($node->psql('1.4', 'ALTER TABLE prices RENAME id TO key'))[2], qr/too old to record this.*ALTER EXTENSION/s, 'until the update, a capture stays as 1.4 can read it');

# ---- the update, and a restore ----

foreach my $version (@releases)
{
	my $session = background($node, database => $version);
	my $codec = sub {
		$node->safe_psql($version, q{
			SELECT FROM queen.push_many('small batch', array_fill(to_json(repeat('text', 50))::text, '{5}'));
			SELECT get_byte(blob, 20) FROM queen.log_segments ORDER BY created_at DESC LIMIT 1;
			SELECT FROM queen.drop_queue('small batch')}) =~ s/\s//gr;
	};

	if ($version eq $releases[-1])
	{
		is($codec->(), 1, "$version: until the update, small batches get zstd, which its library can read");
		is($node->safe_psql($version, q{SELECT state FROM queen.status() WHERE item = 'extension'}), $version, "$version: status() says that the update is due");
		$session->query_safe(q{SELECT queen.schedule('timed', 'now', '6', delay => '0')});
		is(wait_until(sub { $node->safe_psql($version, q{SELECT message FROM queen.pop('timed', 'g', auto_ack => true)}) }, 'the timer to fire'),
			'6', "$version: the library and its workers serve the tables before the update");
		is($node->safe_psql($version, q{
			BEGIN; SELECT FROM queen.enqueue('sharded', '1'); CREATE TEMP TABLE taken AS SELECT * FROM queen.dequeue('sharded');
			UPDATE queen.messages SET shard = 5 WHERE message_id IN (SELECT message_id FROM taken); COMMIT;
			SELECT FROM taken, queen.complete(message_id, receipt);
			SELECT count(*) FROM queen.queue_priority_state_shard WHERE in_flight_count < 0;
			SELECT FROM queen.drop_queue('sharded')}) =~ s/\s//gr, 0, "$version: no shard's count in flight becomes negative, which its library would refuse");
	}
	else
	{
		$session->query(q{SELECT queen.push('other', '1')});
		like($session->{stderr}, qr/ERROR:  extension "queen" has version \Q$version\E, whose tables .*\nHINT: .*ALTER EXTENSION queen UPDATE/, "$version: the library refuses the tables");
		$session->{stderr} = '';
		$node->command_like([ 'pg_dump', @server, $version ], qr/^COPY queen\.log_segments /m, "$version: pg_dump works");
	}
	is($node->safe_psql($version, "SELECT path FROM pg_extension_update_paths('queen') WHERE (source, target) = ('$version', '$newest')"),
		"$version--$newest", "$version: the update takes one step");
	is(($node->psql($version, 'ALTER EXTENSION queen UPDATE'))[2], '', "$version: it says nothing");
	is(compare_catalogs($fresh, catalog_of($node, $version)), '', "$version: it makes what a new installation has");
	is($session->query_safe(q{SELECT count(queen.push('other', '1'))}), 1, "$version: an open session goes on");
	$session->quit;
	is($codec->(), 2, "$version: small batches get LZ4");
	check_data($version, $version, "updated from $version");

	$node->safe_psql('postgres', qq{DROP DATABASE "$version"; CREATE DATABASE restored});
	$node->command_ok([ 'pg_restore', @server, '-d', 'restored', "$dumps/$version" ], "a dump of $version is restored");
	check_data($version, 'restored', "restored from $version");
	$node->safe_psql('postgres', 'DROP DATABASE restored');
}

SKIP:
{
	skip 'not available: PL/Proxy', 4 unless $has_plproxy;
	$node->safe_psql('fresh', 'CREATE EXTENSION queen_cluster CASCADE');
	foreach my $version (grep { $_ >= 1.1 } @releases)
	{
		$node->safe_psql("proxy$version", 'ALTER EXTENSION queen UPDATE; ALTER EXTENSION queen_cluster UPDATE');
		is(compare_catalogs(map { catalog_of($node, $_, 'queen_cluster') } 'fresh', "proxy$version"),
			'', "queen_cluster from $version: an update makes what a new installation has");
	}
}

# ---- transactions that meet the update halfway ----

sub begin_update
{
	my ($database, $blocker) = @_;
	my $updater = background($node, database => $database);

	$updater->query_until(qr/sent/, "\\echo sent\nALTER EXTENSION queen UPDATE;\n");
	wait_for_sql($node, "SELECT count(*) > 0 FROM pg_stat_activity WHERE query LIKE 'ALTER EXTENSION%' AND $blocker = ANY (pg_blocking_pids(pid))", 'the update to wait');
	return $updater;
}

my $installed = q{SELECT extversion FROM pg_extension WHERE extname = 'queen'};
my $consumer = background($node, database => 'busy');
$consumer->query_safe(q{PREPARE take AS SELECT count(*) FROM queen.dequeue('jobs', 9); PREPARE dead AS SELECT count(*) FROM queen.search_dead('q'); EXECUTE take; EXECUTE dead});
my $updater = begin_update('busy', $consumer->query_safe(q{BEGIN; SELECT pg_backend_pid() FROM leased, queen.ack(lease), queen.cancel('q', 'k')}));
$consumer->query_safe(q{SELECT queen.push('q', '2'); COMMIT});
is($updater->query_safe($installed), $newest, 'the update does not deadlock with an ack and a push');
is($consumer->query_safe('SELECT message, add() IS NULL FROM next; EXECUTE take; EXECUTE dead'), "2|f\n1\n0", 'views, functions and prepared statements go on');
$_->quit foreach $consumer, $updater;

$consumer = background($node, database => 'reading');
my $reader = $consumer->query_safe(q{BEGIN; SELECT pg_backend_pid() FROM queen.list_timers('q')});
like(($node->psql('reading', q{SET lock_timeout = '10 ms'; ALTER EXTENSION queen UPDATE}))[2], qr/lock timeout/, 'the update obeys lock_timeout');
$updater = begin_update('reading', $reader);
$consumer->query_safe(q{SELECT queen.push('q', '2'); COMMIT});
is($updater->query_safe($installed), $newest, 'it lets a reader go on to write');
$_->quit foreach $consumer, $updater;

# ---- functions that the update drops ----

sub stderr_of { return ($node->psql('older names', $_[0]))[2]; }

like(stderr_of('TABLE queues'), qr/queen\.list_queues\(\) has been removed\nHINT:  Call queen\.describe_queues/, 'before the update, an older name gives its successor');
like(stderr_of(q{SELECT queen.list_crons('q')}), qr/queen\.list_crons\(\) has been removed/, 'also one that shares its symbol with the successor');
like(stderr_of('ALTER EXTENSION queen UPDATE'),
	qr/DETAIL:  view public\.letters depends on queen\.list_dead\(.*successor is queen\.search_dead\nview public\.queues depends on queen\.list_queues/,
	'the update names each view that depends on one');
is(stderr_of('DROP VIEW queues, letters; SELECT set_config(name, $$off$$, false) FROM pg_settings WHERE name = $$standard_conforming_strings$$ AND current_setting($$server_version$$) < $$19$$;
		ALTER EXTENSION queen UPDATE') =~ s/^psql:\S+ //mgr, <<'END' =~ s/\n\z//r,
WARNING:  function public.finish(uuid,uuid) calls queen.acknowledge, which no longer exists
HINT:  Use queen.complete.
WARNING:  function public.clear() calls queen.purge_dead, which no longer exists
HINT:  Use queen.delete_dead.
END
	"and warns of each function that calls one, also beside a user's overload");

check_log($node);
$node->stop;
done_testing;
