# Updates: whatever version an installation began with, ALTER EXTENSION queen UPDATE ends in what a fresh install of the
# newest makes, with what the queues held; and a library that meets another version's tables says so.
#
# The released versions come from sql/released, which "make install" installs. Beside them an older version is made here
# from today's script, to test the test, and a newer one, which the library must refuse.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Catalog;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(sleep));    # it checks that no worker exits

my $node = new_node('upgrade', no_extension => 1);
my ($bindir) = run_command([ 'pg_config', '--bindir' ]);
my ($sharedir) = run_command([ "$bindir/pg_config", '--sharedir' ]);
my $scripts = "$sharedir/extension";
my $newest = $node->safe_psql('postgres', q{SELECT default_version FROM pg_available_extensions WHERE name = 'queen'});
my ($older, $forgetful) = ('0.0.1', '0.0.2'); # that no release bears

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
	'costs and rows of a function' => 'ALTER FUNCTION queen.list_queues() ROWS 7',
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
	'a view' => 'CREATE OR REPLACE VIEW queen.pg_stat_queen_blocked AS SELECT b.*, NULL::int AS blocking_pid, NULL::text AS blocking_gid, NULL::timestamptz AS blocking_since FROM queen.stat_blocked() b',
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

# ---- an update: from a version to the newest, with queues in use ----

# What a release offered and a fresh install lacks. Version 1.1 added arguments to functions of 1.0; no later one may.
sub lost_interface
{
	my ($database, $extension, $version) = @_;
	my @interfaces = map { interface_of($node, $_, $extension, by_name => $version eq '1.0') } $database, 'fresh';

	return join("\n", grep { /^-/ } split /\n/, compare_catalogs(@interfaces));
}

# What is used is in every version's interface.
sub check_update
{
	my ($version, $database, $refused) = @_;
	my $what = "from $version";
	my $has_history = $version !~ /^(0\.|1\.[01]$)/;
	my $has_flows = $has_history && $version ne '1.2';
	my $exports = q{SELECT line FROM unnest('{kept, packed}'::text[]) q, queen.export_queue(q) WITH ORDINALITY e (line, n) WHERE n > 1};
	my $exported;

	$node->safe_psql('postgres', "CREATE DATABASE $database");
	$node->safe_psql($database, "CREATE EXTENSION queen VERSION '$version'");
	my $session = background($node, database => $database);
	if ($refused)
	{
		my ($rc, $out, $err) = $node->psql($database, q{SELECT queen.push('q', '1')});
		like($err, qr/ERROR:  table "queues" does not have the columns that this version of the library expects\nHINT:  Run ALTER EXTENSION queen UPDATE, or install the matching library/,
			"$what: the library refuses tables of another version");
		$session->query(q{SELECT queen.push('q', '1')}); # meets the same, and goes on
	}
	else
	{
		is($node->safe_psql($database, q{SELECT state FROM queen.status() WHERE item = 'extension'}), $version, "$what: status() says that the update is due")
		  if $version =~ /^1\./;
		is(lost_interface($database, 'queen', $version), '', "$what: functions, arguments and columns are unchanged in $newest");
		$session->query_safe(q{
			SELECT count(queen.push('q', to_jsonb(n), 'p')) FROM generate_series(1, 3) n;
			CREATE TABLE leased AS SELECT lease FROM queen.pop('q', 'g', max_messages => 2, lease_time => '1 h');
			SELECT count(*) FROM queen.enqueue_batch('jobs', '[1, 2]');
			SELECT queen.enqueue('old jobs', '1'), queen.push_batch('old log', '[1, 2]');
			SELECT count(*) FROM queen.pop('old log', 'g', auto_ack => true);
			CREATE TABLE taken AS SELECT * FROM queen.dequeue('jobs', 1, '1 h');
			SET client_min_messages = error;
			SELECT queen.schedule('timed', 'later', '7', delay => '1 h'), queen.schedule_cron('rules', 'yearly', '0 0 1 1 *', '8');
			RESET client_min_messages;
			SELECT queen.schedule('timed', 'now', '6', delay => '0')});
		is(wait_until(sub { $node->safe_psql($database, q{SELECT message FROM queen.pop('timed', 'g', auto_ack => true)}) }, 'the timer to fire'),
			'6', "$what: the library and its workers serve the tables before the update");
		$session->query_safe(q{SELECT queen.enqueue('keyed', '1', dedup_key => 'k')}) if $version ne '1.0';
	}
	if ($has_history)
	{
		$session->query_safe(q{
			SELECT queen.declare_queue('kept', 'work', '{"keep_finished": "1 day"}'), queen.configure_key('kept', 'k', '{"max_in_flight_per_key": 2}');
			SELECT queen.enqueue_array('kept', '{1, 2, 3, 4}'), queen.enqueue_bytes('kept', 'bytes'), queen.push_many('packed', '{1, 2}');
			SELECT queen.complete(message_id, receipt, result => '5') FROM queen.dequeue('kept', 1, '1 h');
			SELECT queen.retry(message_id, receipt, '1 h', 'again') FROM queen.dequeue('kept', 1, '1 h');
			SELECT queen.postpone(message_id, receipt, '1 h') FROM queen.dequeue('kept', 1, '1 h');
			SELECT queen.fail(message_id, receipt, 'never') FROM queen.dequeue('kept', 1, '1 h')});
		$exported = $node->safe_psql($database, $exports);
	}
	if ($has_flows)
	{
		$session->query_safe(q{
			CREATE TABLE effects (step text);
			CREATE FUNCTION fulfil(job queen.delivery) RETURNS void LANGUAGE sql AS $$
				INSERT INTO effects SELECT 'charged' WHERE queen.save_step(job.message_id, job.receipt, 'charge');
				INSERT INTO effects SELECT 'shipped' WHERE (queen.await_step(job.message_id, job.receipt, 'approval')).outcome = 'signalled' $$;
			SELECT queen.declare_handler('orders', 'fulfil(queen.delivery)'), queen.enqueue('orders', '1')});
		$node->poll_query_until($database, q{SELECT state = 'waiting' FROM queen.list_jobs('orders')}) or die 'the order does not wait';
	}

	$node->safe_psql($database, 'ALTER EXTENSION queen UPDATE');
	is(compare_catalogs($fresh, catalog_of($node, $database)), '', "$what: an update makes what a fresh install makes");
	is($node->safe_psql($database, $exports), $exported, "$what: it keeps jobs in all states, their history and the limits of keys") if $has_history;
	if ($has_flows)
	{
		$node->safe_psql($database, q{SELECT queen.signal_job('orders', message_id, 'approval') FROM queen.list_jobs('orders')});
		ok($node->poll_query_until($database, 'TABLE effects ORDER BY 1', "charged\nshipped"), "$what: a handler resumes a waiting job after its saved step");
		$node->safe_psql($database, q{SELECT queen.drop_handler('orders'); DROP FUNCTION fulfil});
	}

	$session->query(q{SELECT count(queen.push('q', to_jsonb(n), 'p')) FROM generate_series(4, 5) n});
	$session->quit;
	unless ($refused)
	{
		is($node->safe_psql($database, 'SELECT queen.ack(lease) FROM (SELECT DISTINCT lease FROM leased) l'), '2', "$what: a lease from before goes on");
		is($node->safe_psql($database, q{SELECT string_agg(message::text, ' ') FROM queen.pop('q', 'g', max_messages => 10)}), '3 4 5',
			"$what: and so do the messages");
		is($node->safe_psql($database, q{
				SELECT queen.acknowledge(message_id, receipt) FROM taken;
				SELECT message FROM queen.dequeue('jobs', 10);
				SELECT message FROM queen.peek_timer('timed', 'later');
				SELECT count(*) FROM queen.list_crons('rules');
				SELECT count(*) FROM queen.verify()}) =~ s/\n/, /gr,
			't, 2, 7, 1, 0', "$what: and receipts, jobs, timers and cron rules");
		is($node->safe_psql($database, q{
				SELECT string_agg(queen.worker_report(w, json_build_array(json_build_object('id', id, 'lease', lease, 'outcome', 'complete'))) #>> '{answers, 0, status}', ' ')
				FROM gen_random_uuid() w, json_to_recordset(queen.worker_take(w, '{old jobs, old log}', '{NULL, g}', 2) -> 'deliveries') d (id uuid, lease uuid)}),
			'done done', "$what: workers complete what was stored before");
		is($node->safe_psql($database, q{SELECT queen.enqueue('keyed', '2', dedup_key => 'k') \gset
				SELECT message FROM queen.dequeue('keyed', 10)}),
			'1', "$what: and the dedup keys of jobs") if $version ne '1.0';
	}
	else
	{
		is($node->safe_psql($database, q{SELECT string_agg(message::text, ' ') FROM queen.pop('q', 'g', max_messages => 10)}), '4 5',
			"$what: a session that was refused goes on after the update");
	}
	$node->safe_psql($database, 'DROP EXTENSION queen; DROP SCHEMA queen');
	$node->safe_psql('postgres', "DROP DATABASE $database");
}

# Every version that anything leads from can be installed, and leads to the newest.
my @updates = split /\n/, $node->safe_psql('postgres', qq{
	SELECT DISTINCT source FROM pg_extension_update_paths('queen') WHERE target = '$newest' ORDER BY source});
is($node->safe_psql('postgres', q{SELECT string_agg(version, ' ') FROM pg_available_extension_versions WHERE name = 'queen' AND version <> '} . $newest . q{'
		AND NOT EXISTS (SELECT FROM pg_extension_update_paths('queen') WHERE source = version AND target = '} . $newest . q{' AND path IS NOT NULL)}),
	'', "every release has update scripts to $newest");
is("@updates[0 .. 3]", '1.0 1.1 1.2 1.3', 'the released versions are installed');
foreach my $version (@updates)
{
	check_update($version, 'from_' . ($version =~ s/\W/_/gr), 0);
}

# ---- the same for queen_cluster ----

my $has_plproxy = $node->safe_psql('postgres', q{SELECT count(*) FROM pg_available_extensions WHERE name = 'plproxy'});
SKIP:
{
	my @versions = grep { $_ ne '1.0' } @updates;

	skip 'not available: PL/Proxy', 3 * @versions unless $has_plproxy;
	$node->safe_psql('fresh', 'CREATE EXTENSION queen_cluster CASCADE');
	foreach my $version (@versions)
	{
		$node->safe_psql('postgres', 'CREATE DATABASE proxy');
		$node->safe_psql('proxy', "CREATE EXTENSION queen VERSION '$version'; CREATE EXTENSION queen_cluster VERSION '$version' CASCADE");
		is(lost_interface('proxy', 'queen_cluster', $version), '', "queen_cluster from $version: functions, arguments and columns are unchanged in $newest");
		# the script of a release in between would refuse the functions that queen has gained since
		is($node->safe_psql('proxy', "SELECT path FROM pg_extension_update_paths('queen_cluster') WHERE (source, target) = ('$version', '$newest')"),
			"$version--$newest", "queen_cluster from $version: the update takes one step");
		$node->safe_psql('proxy', 'ALTER EXTENSION queen UPDATE; ALTER EXTENSION queen_cluster UPDATE');
		is(compare_catalogs(map { catalog_of($node, $_, 'queen_cluster') } 'fresh', 'proxy'),
			'', "queen_cluster from $version: an update makes what a fresh install makes");
		$node->safe_psql('postgres', 'DROP DATABASE proxy');
	}
}

# ---- a backup of a released version can be restored with the newest ----

foreach my $version (@updates)
{
	my $dump = $node->backup_dir . "/$version";

	$node->safe_psql('postgres', 'CREATE DATABASE old; CREATE DATABASE new');
	$node->safe_psql('old', "CREATE EXTENSION queen VERSION '$version';" . q{
		SELECT count(queen.push('q', to_jsonb(n), 'p', dedup_key => n::text)) FROM generate_series(1, 4) n;
		SELECT queen.nack(lease, dead => true) FROM queen.pop('q', 'g');
		CREATE TABLE leased AS SELECT lease FROM queen.pop('q', 'g', lease_time => '1 h');
		SELECT queen.schedule('q', 'later', '5', delay => '1 h'), queen.schedule_cron('q', 'yearly', '0 0 1 1 *', '6');
		SELECT count(*) FROM queen.enqueue_batch('jobs', '[1, 2]');
		CREATE TABLE taken AS SELECT * FROM queen.dequeue('jobs', 1, '1 h')});
	$node->command_ok([ 'pg_dump', '-Fc', '-h', $node->host, '-p', $node->port, '-f', $dump, 'old' ], "a dump of $version");
	$node->command_ok([ 'pg_restore', '-h', $node->host, '-p', $node->port, '-d', 'new', $dump ], "... is restored as $newest");
	is($node->safe_psql('new', q{
			SELECT count(*) FROM queen.verify();
			SELECT queen.push('q', '"duplicate"', 'p', dedup_key => '4') IS NULL;
			SELECT queen.ack(lease) FROM leased;
			SELECT string_agg(message::text, ' ') FROM queen.pop('q', 'g', max_messages => 10);
			SELECT message FROM queen.list_dead('q');
			SELECT message FROM queen.peek_timer('q', 'later');
			SELECT count(*) FROM queen.list_crons('q');
			SELECT queen.acknowledge(message_id, receipt) FROM taken;
			SELECT message FROM queen.dequeue('jobs', 10)}) =~ s/\n/, /gr,
		'0, f, 1, 3 4, 1, 5, 1, t, 2', '... with its keys, leases, messages, dead letters, timers and receipts');
	$node->safe_psql('postgres', 'DROP DATABASE old; DROP DATABASE new');
}

# ---- options that version 1.0 cannot store, and a transaction that meets the update halfway ----

$node->safe_psql('postgres', 'CREATE DATABASE busy');
$node->safe_psql('busy', q{CREATE EXTENSION queen VERSION '1.0'; SELECT queen.create_queue('q', options => '{"max_deliveries": 9}');
	SELECT queen.push('q', '1'); CREATE TABLE leased AS SELECT lease FROM queen.pop('q', 'g', lease_time => '1 h')});
my $configure = q{SELECT o ->> 'window_batch', o ->> 'max_deliveries' FROM queen.configure('q', '{"window_batch": 7}') o};
like(($node->psql('busy', $configure))[2], qr/option "window_batch" needs version 1.1 of the extension\nHINT:  Run ALTER EXTENSION queen UPDATE/,
	'a new option is refused before the update');
my $consumer = background($node, database => 'busy');
my $updater = background($node, database => 'busy');
$consumer->query_safe(q{CREATE VIEW next AS SELECT * FROM queen.pop('q', 'g', auto_ack => true);
	CREATE FUNCTION add() RETURNS uuid RETURN queen.enqueue('jobs', '3');
	PREPARE take AS SELECT count(*) FROM queen.dequeue('jobs', 9); PREPARE add AS SELECT queen.enqueue('jobs', '4') IS NULL; EXECUTE take; EXECUTE add});
$consumer->query_safe(q{BEGIN; SELECT queen.ack(lease) FROM leased; SELECT queen.cancel('q', 'a timer')});
$updater->query_until(qr/sent/, "\\echo sent\nALTER EXTENSION queen UPDATE;\n");
wait_for_sql($node, q{SELECT count(*) > 0 FROM pg_stat_activity WHERE query LIKE 'ALTER EXTENSION%' AND wait_event_type = 'Lock'}, 'the update to wait');
$consumer->query_safe(q{SELECT queen.push('q', '2'); COMMIT});
is($updater->query_safe($configure), '7|9', 'the update does not deadlock with an ack and a push, and keeps the options');
is($consumer->query_safe(q{SELECT options ->> 'window_batch' FROM queen.list_queues() WHERE queue = 'q'}), '7', 'a session from before sees the new option');
is($consumer->query_safe('SELECT message, add() IS NULL FROM next; EXECUTE add; EXECUTE take'), "2|f\nf\n3",
	'views, functions and prepared statements go on calling functions that got new arguments');
$_->quit foreach $consumer, $updater;
$node->safe_psql('postgres', 'DROP DATABASE busy');

# ---- a transaction that has only read, and a column that a user has added ----

$node->safe_psql('postgres', 'CREATE DATABASE busy');
$node->safe_psql('busy', q{CREATE EXTENSION queen VERSION '1.1'; ALTER TABLE queen.messages ADD COLUMN note text;
	SELECT queen.schedule('q', 'k', '1', delay => '1 h');
	SELECT queen.enqueue('jobs', '1', ttl => '8 days', dedup_key => 'k'), queen.enqueue('jobs', '2', dedup_key => 'k'); ANALYZE});
($consumer, $updater) = map { background($node, database => 'busy') } 1, 2;
my $reader = $consumer->query_safe(q{BEGIN; SELECT pg_backend_pid() FROM queen.list_timers('q')});
like(($node->psql('busy', q{SET lock_timeout = '10 ms'; ALTER EXTENSION queen UPDATE}))[2], qr/lock timeout/, 'the update obeys lock_timeout');
$updater->query_until(qr/sent/, "\\echo sent\nALTER EXTENSION queen UPDATE;\n");
wait_for_sql($node, "SELECT count(*) > 0 FROM pg_stat_activity WHERE query LIKE 'ALTER EXTENSION%' AND $reader = ANY (pg_blocking_pids(pid))", 'the update to wait');
$consumer->query_safe(q{SELECT queen.push('q', '2'); COMMIT});
is($updater->query_safe('SELECT object FROM queen.verify()'), 'column messages.note', "it lets a reader go on to write, and keeps a user's column");
is($consumer->query_safe(q{UPDATE queen.messages SET enqueued_at = enqueued_at - interval '9 days', expires_at = expires_at - interval '9 days';
		CALL queen.maintain(); SELECT message FROM queen.list_dead('jobs')}),
	'1', 'a job that stands for one with the default time to live becomes a dead letter');
$_->quit foreach $consumer, $updater;
$node->safe_psql('postgres', 'DROP DATABASE busy');

# ---- who may call a function that the update replaces, because it has a new argument ----

$node->safe_psql('postgres', 'CREATE DATABASE rights');
$node->safe_psql('rights', q{
	CREATE ROLE owner SUPERUSER;
	SET ROLE owner;
	CREATE EXTENSION queen VERSION '1.0';
	SELECT queen.grant_consumer('somebody');
	GRANT EXECUTE ON FUNCTION queen.redrive(text, text, bigint[], integer) TO somebody WITH GRANT OPTION;
	RESET ROLE;
	ALTER EXTENSION queen UPDATE});
is($node->safe_psql('rights', q{
		SELECT count(*) FROM pg_proc WHERE pronamespace = 'queen'::regnamespace AND proowner <> 'owner'::regrole}) . ' ' . $node->safe_psql('rights', q{
		SELECT count(*) FROM pg_class WHERE relnamespace = 'queen'::regnamespace AND relowner <> 'owner'::regrole}),
	'0 0', 'what is new belongs to the owner of the extension, whoever updates it');
is($node->safe_psql('rights', q{
		SELECT string_agg(format('%s %s', proname, a), ' ' ORDER BY proname) FROM pg_proc, unnest(proacl) a
		WHERE pronamespace = 'queen'::regnamespace AND proname IN ('subscribe', 'unsubscribe', 'redrive') AND a::text LIKE 'somebody=%'}) =~ s{/\w+}{}gr,
	'redrive somebody=X* subscribe somebody=X unsubscribe somebody=X', 'rights go over to functions with new arguments');
is($node->safe_psql('rights', q{SELECT count(*) FROM pg_init_privs, unnest(initprivs) a WHERE a::text LIKE 'somebody=%'}), '0', '... and are dumped');
$node->safe_psql('rights', 'DROP EXTENSION queen; DROP SCHEMA queen');
$node->safe_psql('postgres', 'DROP DATABASE rights');

# ---- the same with an older version made of today's script: less a function, and less the last columns of a table ----

my $script = slurp_file("$scripts/queen--$newest.sql");
my $column = 'paused';
my ($function) = $script =~ /^(CREATE FUNCTION queen\.release\(.*?;\n)/ms or die 'no function release';
my ($comment) = $script =~ /^(COMMENT ON FUNCTION queen\.release\(.*?;\n)/ms or die 'no comment on function release';
my $rights = "REVOKE ALL ON FUNCTION queen.release FROM PUBLIC;\n";
my $old = $script;

$old =~ s/\Q$function\E// and $old =~ s/\Q$comment\E// and $old =~ s/(CREATE TABLE queen\.queues \(.*?)^\t($column\s[^\n]*?),[ \t]*(--[^\n]*)?\n/$1/ms
	or die 'no older version can be made';
my $definition = "$2, ADD COLUMN more_options jsonb"; # without rows the column may be not null
$old =~ s/^\tmore_options .*\n//m;
my ($view) = $script =~ /^CREATE (VIEW queen\.pg_stat_queen_limits .*?;\n)/ms or die 'no view of limits';
$old =~ s{\Q$view\E}{$view =~ s/q\.more_options/NULL::jsonb/gr}e;
$definition .= ";\nCREATE OR REPLACE $view";
my %made = (
	"queen--$older.sql" => $old,
	"queen--$older--$newest.sql" => "ALTER TABLE queen.queues ADD COLUMN $definition;\n$function$comment$rights",
	"queen--$forgetful.sql" => $old,
	"queen--$forgetful--$newest.sql" => "ALTER TABLE queen.queues ADD COLUMN $definition;\n$function",
);
append_to_file("$scripts/$_", $made{$_}) foreach sort keys %made;

check_update($older, 'older', 1);

# ---- a dump names no version: the copy is of the newest, and its rows have not gone through the update ----

$node->safe_psql('postgres', 'CREATE DATABASE dumped; CREATE DATABASE restored');
$node->safe_psql('dumped', "CREATE EXTENSION queen VERSION '$older'; ALTER TABLE queen.queues DISABLE TRIGGER ALL; "
		. q{INSERT INTO queen.queues (queue_id, log_id, tenant, name, kind, created_at) VALUES (1, 1, gen_random_uuid(), 'q', 'log', now())});
$node->command_ok([ 'pg_dump', '-Fc', '-h', $node->host, '-p', $node->port, '-f', $node->backup_dir . '/older', 'dumped' ], 'a dump of an older version');
my (undef, $refused) = run_command([ 'pg_restore', '-h', $node->host, '-p', $node->port, '-d', 'restored', $node->backup_dir . '/older' ]);
like($refused, qr/null value in column "$column" of relation "queues" violates not-null constraint/, 'its rows are not what the newest wants');
is($node->safe_psql('restored', q{SELECT extversion FROM pg_extension WHERE extname = 'queen'}), $newest, 'the copy is of the newest version');
my (undef, undef, $notice) = $node->psql('restored', 'ALTER EXTENSION queen UPDATE');
like($notice, qr/version "\Q$newest\E" of extension "queen" is already installed/, 'and no update is left for it');

$node->safe_psql('postgres', 'CREATE DATABASE forgetful');
$node->safe_psql('forgetful', "CREATE EXTENSION queen VERSION '$forgetful'; ALTER EXTENSION queen UPDATE");
my $found = compare_catalogs($fresh, catalog_of($node, 'forgetful'));
like($found, qr/^\+ function: queen\.release\(uuid\) .* =X\S* .* comment NULL/m, 'rights and a comment that an update script forgets are found');
is(scalar(split /\n/, $found), 2, 'and nothing else');

unlink map { "$scripts/$_" } keys %made;
check_log($node);
$node->stop;

# ---- an extension that is newer than the library ----

# later by number, but earlier as text: 1.10 for 1.3
my $newer = $newest =~ s/^(\d+)\.(\d+).*/"$1.1" . '0' x length($2)/er;
my $primary = new_node('newer', streaming => 1, preload => 'queen, queen_cluster', settings => "queen_cluster.databases = postgres\nmax_worker_processes = 12");
$primary->backup('backup');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($primary, 'backup', has_streaming => 1);
$standby->start;

# The error of a statement in an open session, as SQLSTATE and message.
sub error_of
{
	my ($session, $statement) = @_;
	my $error = $session->query("$statement \\gset\n\\echo :SQLSTATE :LAST_ERROR_MESSAGE");

	$session->{stderr} = '';
	return $error;
}

# Update an extension beyond the library. workers: their types, as a pattern; calls: the first must only read.
sub check_newer
{
	my ($extension, $workers, $worker_count, @calls) = @_;
	my $message = qq{extension "$extension" has version $newer, but the loaded library has the older version $newest};
	my $activity = "FROM pg_stat_activity WHERE datname = 'postgres' AND backend_type ~ '$workers'";
	my $file = "$scripts/$extension--$newest--$newer.sql";

	# of all that an update may do, only what each must
	my ($invalidation) = slurp_file("$scripts/$extension--$updates[-1]--$newest.sql") =~ /^(ALTER TABLE queen\.queues .*\n)/m or die 'no invalidation';
	append_to_file($file, $invalidation);

	wait_for_sql($primary, "SELECT count(*) = $worker_count $activity", 'the workers to start');
	my $pids = $primary->safe_psql('postgres', "SELECT pid $activity ORDER BY 1");
	my ($session, $reader) = map { background($_) } $primary, $standby;
	$session->query_safe($_) foreach @calls, @calls; # again, because creating a queue invalidates the cache
	$primary->wait_for_catchup($standby);
	$reader->query_safe($calls[0]);

	my $log_offset = -s $primary->logfile;
	$primary->safe_psql('postgres', "ALTER EXTENSION $extension UPDATE TO '$newer'");
	unlink $file;
	is(error_of($session, $_), "55000 $message", "newer $extension: an open session is refused: $_") foreach @calls;
	$primary->wait_for_catchup($standby);
	is(error_of($reader, $calls[0]), "55000 $message", "newer $extension: so is one on a standby");
	like(($primary->psql('postgres', $calls[0]))[2], qr/ERROR:  \Q$message\E\nHINT:  Install the newer version/, "newer $extension: so is a new session, with a hint");
	like($session->query_safe(q{SELECT state, detail FROM queen.status() WHERE item = 'library'}),
		qr/^too old\|Extension $extension has version \Q$newer\E /, "newer $extension: status() says why");

	# a reload makes all tasks due
	my $logged = sub { scalar(() = slurp_file($primary->logfile, $log_offset) =~ /LOG:  \Q$message\E/g) };
	$primary->reload;
	wait_until(sub { $logged->() >= $worker_count }, 'the workers to notice');
	foreach (1 .. 2)
	{
		my $since = $primary->safe_psql('postgres', 'SELECT now()');
		wait_for_sql($primary, "SELECT bool_and(state_change > '$since') $activity", 'the workers to look again');
	}
	is($logged->(), $worker_count, "newer $extension: each worker logs it once");
	is($primary->safe_psql('postgres', "SELECT pid $activity ORDER BY 1"), $pids, "newer $extension: no worker exits");
	is($primary->safe_psql('postgres', q{SELECT count(*) FROM queen.stat_workers() WHERE last_sqlstate = '55000'}), '0', "newer $extension: no task fails");

	$primary->command_like([ 'pg_dump', '-h', $primary->host, '-p', $primary->port, 'postgres' ], qr/^COPY queen\.log_segments /m, "newer $extension: pg_dump works");
	$session->query_safe("SET client_min_messages = warning; DROP EXTENSION $extension CASCADE; CREATE EXTENSION $extension");
	like(error_of($session, $calls[0]), qr/^00000/, "newer $extension: it can be dropped and created again");
	$_->quit foreach $session, $reader;
}

my @calls = (q{SELECT count(*) FROM queen.list_queues()}, q{SELECT queen.push('q', '1')}, q{SELECT count(*) FROM queen.pop('q', 'g', auto_ack => true)},
	q{SELECT queen.enqueue('jobs', '1')}, q{SELECT count(*) FROM queen.dequeue('jobs')}, q{SELECT queen.schedule('q', 'later', '1', delay => '1 h')});
check_newer('queen', '^queen (keeper|pulse)', 2, @calls);
SKIP:
{
	skip 'not available: PL/Proxy', 1 unless $has_plproxy;
	$primary->safe_psql('postgres', 'CREATE EXTENSION queen_cluster CASCADE');
	$primary->restart; # workers that have logged one refusal may not log the next
	check_newer('queen_cluster', '^queen.*(keeper|pulse|listener|forwarder)', 4, q{SELECT queen_proxy.map_is_complete()}, $calls[1]);
}

check_log($primary);
$_->stop foreach $standby, $primary;
done_testing;
