# Whose queues does code of tenant A reach in a session of somebody else? Every routine that a role can be granted is called in every place where
# PostgreSQL runs code, and must reach one tenant only: A where the code runs as its owner, otherwise the session's. The log of the test is the table.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(cleanup));    # the test runs it by hand

my ($sharedir) = run_command([ 'pg_config', '--sharedir' ]);
my $has_cron = -e "$sharedir/extension/pg_cron.control";
# No background workers: a probe would take their changes for its own.
my $node = new_node('places', preload => $has_cron ? 'queen, pg_cron' : 'queen',
	settings => "queen.databases = 'nobody'\nqueen.timers = off\nautovacuum = off\njit = off\ncron.use_background_workers = on\nmax_worker_processes = 16\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0], extra_params => [ '-U', $_[1] // 'dba' ]) };
$node->safe_psql('postgres', join('', <DATA>));

# What the probe of a label has reached, as sorted "routine:tenant".
my $observer = background($node);
sub reached
{
	my ($label) = @_;
	my ($logged) = slurp_file($node->logfile) =~ /probe $label reached \[(.*)\]/ or die "probe $label has not run";
	my $pushed = $observer->query_safe(qq{
		SELECT split_part(p.name, ' ', 2) || ':' || t.name
		FROM queen.log_partitions p JOIN queen.queues USING (log_id) JOIN tenants t USING (tenant) WHERE p.name LIKE '$label %'});
	my %reached = map { $_ => 1 } split ' ', "$logged $pushed";

	return join ' ', sort keys %reached;
}

# Procedures cannot run in any of the places, and the results of the others are the same for all tenants.
# A new routine fails here until argument() gives it values with which it reads or changes something.
my @all = split ' ', $sql->(q{SELECT DISTINCT routine FROM calls WHERE routine NOT IN ('erase', 'maintain', 'wait', 'wait_any', 'wait_job', 'wait_results', 'worker_wait', 'run_handlers', 'list_rights', 'hotlist_reseed', 'idempotency_key',
	'optional', 'step_key', 'job_type', 'job_arguments', 'error_cause', 'event_row', 'has_right', 'check_lease')});
my @readers = grep { /^(count_|list_|get_job|search_dead|describe_queues|export_queue|follow|peek|find|lag|next_timer|notify_channel|status|hotlist_candidates)/ } @all;

sub expected
{
	my ($tenant, $routines) = @_;
	return join ' ', sort map { "$_:$tenant" } @{ $routines // \@all };
}

# The place, how to get there, the tenant if it is not the session's, and the routines that work there if not all do.
my $cascade = sub { return "INSERT INTO customers VALUES ($_[0]); INSERT INTO cascaded VALUES ($_[0]); DELETE FROM customers" };
my @places = (
	[ 'function', 'SELECT probe()' ],
	[ 'view', 'TABLE plain' ],
	[ 'policy', 'TABLE secured_rows' ],
	[ 'trigger', 'INSERT INTO triggered VALUES (1)' ],
	[ 'event trigger', 'DROP TABLE IF EXISTS nothing' ],
	[ 'index expression in INSERT', 'INSERT INTO inserted VALUES (1)' ],
	[ 'SET ROLE', 'SET LOCAL ROLE ta; SELECT probe()' ],
	[ 'SECURITY DEFINER function', 'SELECT definer()', 'A' ],
	[ 'SECURITY DEFINER function after SET ROLE', 'SET LOCAL ROLE ta; SELECT definer()', 'A' ],
	[ 'SECURITY DEFINER trigger, deferred', 'INSERT INTO triggered VALUES (2)', 'A' ],
	[ 'SECURITY DEFINER event trigger', 'DROP VIEW IF EXISTS nothing', 'A' ],
	[ 'BEFORE trigger fired by a foreign key', $cascade->(1), 'A' ],
	# before version 18, PostgreSQL runs it as the role that deletes
	[ 'AFTER trigger fired by a foreign key', $cascade->(2), $node->pg_version >= 18 ? 'A' : undef ],
	[ 'materialized view', 'REFRESH MATERIALIZED VIEW materialized', 'A', \@readers ],
	[ 'materialized view after SET ROLE', 'SET LOCAL ROLE ta; REFRESH MATERIALIZED VIEW materialized', 'A', \@readers ],
	[ 'index expression in REINDEX', 'REINDEX TABLE indexed', 'A', \@readers ],
	[ 'index expression in ANALYZE', 'ANALYZE indexed', 'A', \@readers ]);

foreach my $session ([ 'tb', 'B' ], [ 'tnil', 'nil' ], [ 'dba', 'nil' ])
{
	my ($role, $own) = @$session;

	# implicit transactions, because the server's assertions reject a deferred trigger that catches errors in an explicit COMMIT
	$sql->(join('', map { "SET LOCAL test.probe = '$role$_'; $places[$_][1]" =~ s/;/\\;/gr . ";\n" } 0 .. $#places), $role);
	while (my ($i, $place) = each @places)
	{
		my $tenant = $place->[2] // $own;
		is(reached("$role$i"), expected($tenant, $place->[3]), "session of $role, $place->[0]: $tenant");
	}
}

SKIP:
{
	skip 'not available: pg_cron', 7 unless $has_cron;
	my @jobs = ([ 'ta', 'probe', 'A' ], [ 'tb', 'probe', 'B' ], [ 'dba', 'probe', 'nil' ], map { [ $_, 'definer', 'A' ] } qw(tb tnil dba));
	my $schedule = sub { return "SELECT cron.schedule_in_database('$_[0]', '\@reboot', \$\$$_[2]\$\$, 'postgres', '$_[1]');" };

	# the lock keeps a probe from meeting the rows that another has locked
	$sql->('CREATE EXTENSION pg_cron; ALTER ROLE api SET queen.max_queues = 1;'
		  . q{ALTER ROLE api SET queen.tenant = '00000000-0000-0000-0000-000000000000';}
		  . $schedule->('limited', 'api', "SELECT queen.create_queue('one too many')")
		  . join '', map { $schedule->("job$_", $jobs[$_][0], "SELECT pg_advisory_xact_lock(1); SET test.probe = 'job$_'; SELECT $jobs[$_][1]()") } 0 .. $#jobs);
	$observer->quit;
	$node->restart;
	$observer = background($node);
	# pg_cron reports success after a job's first statement
	wait_for_sql($node, q{
		SELECT (SELECT count(*) FROM queen.log_partitions WHERE name LIKE 'job% push') = 6
		FROM cron.job_run_details WHERE username = 'api' AND status IN ('succeeded', 'failed') AND start_time > pg_postmaster_start_time()}, 'the jobs');
	is(reached("job$_"), expected($jobs[$_][2]), "pg_cron job of $jobs[$_][0], $jobs[$_][1](): $jobs[$_][2]") foreach 0 .. $#jobs;
	like($sql->("SELECT return_message FROM cron.job_run_details WHERE username = 'api'"), qr/maximum number of queues/, 'the limits of a role hold in its jobs');
	$sql->('ALTER ROLE api RESET ALL');
}

my $pooler;
END { local $?; $pooler->kill_kill if $pooler }

SKIP:
{
	skip 'not available: pgbouncer', 8 unless $ENV{QUEEN_PGBOUNCER};
	my $dir = PostgreSQL::Test::Utils::tempdir_short;
	my ($host, $port) = ($node->host, $node->port);
	my $set = sub { return "SELECT FROM set_config('queen.tenant', (SELECT tenant::text FROM tenants WHERE name = '$_[0]'), true);" };
	my %backends;

	append_to_file("$dir/users", join '', map { qq{"$_" ""\n} } qw(ta tb api));
	append_to_file("$dir/ini", <<~"INI");
		[databases]
		postgres = host=$host port=$port
		[pgbouncer]
		listen_addr =
		listen_port = $port
		unix_socket_dir = $dir
		auth_type = trust
		auth_file = $dir/users
		pool_mode = transaction
		default_pool_size = 1
		INI
	$pooler = IPC::Run::start([ $ENV{QUEEN_PGBOUNCER}, '-q', "$dir/ini" ]);
	wait_until(sub { run_log([ 'pg_isready', '-h', $dir, '-p', $port, '-U', 'ta', '-d', 'postgres' ]) }, 'pgbouncer');
	my @clients = ([ 'ta', '', 'probe', 'A' ], [ 'tb', '', 'probe', 'B' ], [ 'api', 'A', 'probe', 'A' ], [ 'api', 'B', 'probe', 'B' ],
		[ 'api', 'B', 'definer', 'A' ], [ 'api', 'nil', 'probe', 'nil' ]);
	while (my ($i, $client) = each @clients)
	{
		my ($role, $chosen, $function, $tenant) = @$client;
		my $pid = $node->safe_psql('postgres', "BEGIN; SET LOCAL test.probe = 'pooled$i';" . ($chosen && $set->($chosen)) . "SELECT pg_backend_pid() FROM $function(); COMMIT",
			connstr => "host=$dir port=$port dbname=postgres user=$role");

		$backends{ $pid + 0 } = 1 if $role eq 'api';
		is(reached("pooled$i"), expected($tenant), "pgbouncer, $role sets '$chosen', $function(): $tenant");
	}
	my (undef, undef, $error) = $node->psql('postgres', 'SELECT queen.describe_queues()', connstr => "host=$dir port=$port dbname=postgres user=api");
	like($error, qr/queen.tenant is not set/, 'pgbouncer, api sets none: it gets neither the last one nor the default');
	is(scalar keys %backends, 1, 'the clients of api shared one connection');
}

# ---- what works on all tenants ----

is($sql->(q{SELECT string_agg(relname, ' ') FROM pg_class WHERE relnamespace = 'queen'::regnamespace AND relkind <> 'v' AND has_any_column_privilege('ta', oid, 'SELECT')}),
	'', "a tenant's admin may read no table or sequence");
is($sql->(q{SELECT string_agg(routine, ' ') FROM queen.list_rights() WHERE (right_of = 'owner') = (routine IN (SELECT routine FROM calls))
	AND routine !~ 'capture|backfill|rebuild|deleted_until'}),
	'', "the routines that were not called are the owner's");

$sql->(q{SELECT queen.configure('of B', '{"retention": "1 second"}'), queen.push('of B', '1', 'of B')}, 'tb');
$sql->("UPDATE queen.log_segments SET created_at = created_at - interval '1 min'");
$observer->query_safe("BEGIN; SELECT count(queen_test_lock_partition(partition_id)) FROM queen.log_partitions WHERE name = 'of B'");
my $maintain = sub {
	my $offset = -s $node->logfile;
	my (undef, undef, $told) = $node->psql('postgres', 'SET queen.flush_timeout = 1; SET client_min_messages = debug2; CALL queen.maintain()', extra_params => [ '-U', $_[0] ]);
	return $told . slurp_file($node->logfile, $offset);
};
like($maintain->('tb'), qr/WARNING: +could not lock partition "of B" of queue "of B"/, 'maintain() names a locked partition to its tenant');
my $told = $maintain->('ta');
like($told, qr/LOG: +could not lock partition \d+;/, 'for another tenant it logs the number');
unlike($told, qr/of B/, 'and no name');
$observer->quit;

check_log($node);
$node->stop;
done_testing;

__DATA__
-- Three tenants with queues of the same names, and probe(), which finds out whose queues the code around it reaches.
CREATE TABLE tenants (name text, tenant uuid, lease uuid, pushed uuid, message_id uuid, receipt uuid, delayed uuid, dead uuid, position text);
INSERT INTO tenants VALUES ('A', 'aaaaaaaa-aaaa-4aaa-aaaa-aaaaaaaaaaaa'), ('B', 'bbbbbbbb-bbbb-4bbb-bbbb-bbbbbbbbbbbb'), ('nil', '00000000-0000-0000-0000-000000000000');
CREATE ROLE ta LOGIN;
CREATE ROLE tb LOGIN;
CREATE ROLE tnil LOGIN;
CREATE ROLE api LOGIN;
CREATE ROLE dba LOGIN SUPERUSER;
ALTER ROLE ta SET queen.tenant = 'aaaaaaaa-aaaa-4aaa-aaaa-aaaaaaaaaaaa';
ALTER ROLE tb SET queen.tenant = 'bbbbbbbb-bbbb-4bbb-bbbb-bbbbbbbbbbbb';
GRANT SET ON PARAMETER queen.tenant TO api;
-- for REFRESH, REINDEX and SET ROLE
GRANT ta TO tb, tnil, api;
SELECT queen.grant_admin('ta'), queen.grant_handlers('ta');
GRANT ALL ON SCHEMA public TO PUBLIC;

-- Messages and some names say whose they are ("of A"). Counts and times differ, too.
DO $$
DECLARE
	t record;
BEGIN
	FOR t IN SELECT tenant, 'of ' || name AS mark, row_number() OVER () AS n FROM tenants LOOP
		PERFORM set_config('queen.tenant', t.tenant::text, false);
		PERFORM queen.create_queue(t.mark), queen.create_queue('paused'), queen.pause('paused'), queen.create_queue('pushed'),
			queen.create_queue('shared', 'log', jsonb_build_object('retry_delay', 0, 'max_deliveries', 100 + t.n, 'lease_time', '1 h')),
			queen.create_queue('jobs', 'work', '{"retry_delay": 0, "max_delivery_attempts": 100}');
		PERFORM queen.subscribe('shared', g) FROM unnest(ARRAY['g', 'default', 'blocked', t.mark]) g;
		PERFORM queen.push('shared', to_jsonb(t.mark)), queen.enqueue('jobs', to_jsonb(t.mark)) FROM generate_series(1, 5 + t.n);
		PERFORM queen.schedule('shared', 'key' || i, to_jsonb(t.mark), now() - t.n * interval '1 h') FROM generate_series(1, t.n) i;
		PERFORM queen.declare_cron('shared', 'key1', '@hourly', to_jsonb(t.mark));
		PERFORM queen.declare_cron('paused', 'key1', '@hourly', '1'), queen.pause_cron('paused', 'key1');
		PERFORM queen.declare_handler('paused', 'jsonb_typeof(jsonb)');
		PERFORM queen.configure_key('jobs', t.mark, '{"max_in_flight_per_key": 1}');
		COMMIT;
		PERFORM queen.fail(d.message_id, d.receipt, t.mark) FROM queen.dequeue('jobs', visibility => '1 h') d
			WHERE queen.save_step(d.message_id, d.receipt, 's', options => '{"failure": 1}');
		PERFORM queen.nack(m.lease, delay => '1 h') FROM queen.pop('shared', 'blocked') m;
		PERFORM queen.nack(m.lease, dead => true) FROM queen.pop('shared', t.mark) m;
		UPDATE tenants SET (lease, pushed) = (SELECT m.lease, m.message_id FROM queen.pop('shared', 'g') m),
			(message_id, receipt) = (SELECT d.message_id, d.receipt FROM queen.dequeue('jobs', visibility => '1 h') d)
		WHERE tenant = t.tenant;
		UPDATE tenants SET delayed = queen.enqueue('jobs', to_jsonb(t.mark), delay => '1 day', dedup_key => 'k'),
			dead = (SELECT j.message_id FROM queen.list_jobs('jobs', 'dead') j),
			position = (SELECT resume_after FROM queen.follow('shared', after => 'now'))
		WHERE tenant = t.tenant;
		PERFORM queen.save_step(message_id, receipt, t.mark) FROM tenants WHERE tenant = t.tenant;
		PERFORM queen.push('shared', to_jsonb(t.mark), t.mark);
		COMMIT;
	END LOOP;
END
$$;

CREATE FUNCTION argument(name text, routine text, t tenants) RETURNS text RETURN
	CASE name
		WHEN 'queue' THEN CASE WHEN routine ~ '^(enqueue|dequeue)|_(jobs?|key|key_limits|causes|steps|failure)$|(search|retry|delete)_dead' THEN 'jobs' WHEN routine ~ '^push' THEN 'pushed'
			WHEN routine ~ 'resume|_handler$|_runs$|^dismiss' THEN 'paused' WHEN routine IN ('create_queue', 'declare_queue', 'import_queue') THEN 'new' ELSE 'shared' END
		WHEN 'consumer_group' THEN CASE routine WHEN 'subscribe' THEN 'new' WHEN 'skip' THEN 'default' WHEN 'retry_blocked' THEN 'blocked' ELSE 'g' END
		WHEN 'partition' THEN 'Default'
		WHEN 'message' THEN '1'
		WHEN 'messages' THEN '[1]'
		WHEN 'payload' THEN 'x'
		WHEN 'jobs' THEN CASE routine WHEN 'enqueue_flow' THEN '[{"queue": "jobs", "message": 1}]' ELSE '[{"message": 1}]' END
		WHEN 'step' THEN CASE routine WHEN 'begin_step' THEN 'new' ELSE 's' END
		WHEN 'name' THEN 'n'
		WHEN 'code' THEN 'cron_paused'
		WHEN 'writes' THEN '[{"queue": "results", "id": "r", "state": "pending"}]'
		WHEN 'queues' THEN '{jobs}'
		WHEN 'lines' THEN '{"type": "queue", "format": "queen-export", "version": 1, "export_id": "00000000-0000-7000-8000-000000000000", "queue": "new", "kind": "log"}
			{"type": "end", "counts": {}}'
		WHEN 'declaration' THEN '{"sources": [{"queue": "new"}]}'
		WHEN 'reports' THEN format('[{"id": "%s", "lease": "%s", "outcome": "complete"}]', t.message_id, t.receipt)
		WHEN 'handler' THEN 'jsonb_pretty(jsonb)'
		WHEN 'key' THEN 'k'
		WHEN 'dedup_key' THEN 'k'
		WHEN 'idempotency_key' THEN t.message_id::text
		WHEN 'delay' THEN '1 h'
		WHEN 'kind' THEN 'log'
		WHEN 'right_of' THEN 'admin'
		WHEN 'options' THEN CASE routine WHEN 'configure_key' THEN '{"max_in_flight_per_key": 1}' ELSE '{"dead_retention": 1}' END
		WHEN 'timer_key' THEN 'key1'
		WHEN 'prefix' THEN 'k'
		WHEN 'cron' THEN '@daily'
		WHEN 'msg_offset' THEN '0'
		WHEN 'at' THEN 'yesterday'
		WHEN 'visibility' THEN '1 h'
		WHEN 'lease' THEN t.lease::text
		WHEN 'leases' THEN ARRAY[t.lease]::text
		WHEN 'message_id' THEN CASE routine WHEN 'find' THEN t.pushed WHEN 'run_job' THEN t.delayed WHEN 'cancel_job' THEN t.delayed
			WHEN 'forget_failure' THEN t.dead ELSE t.message_id END::text
		WHEN 'message_ids' THEN ARRAY[t.message_id]::text
		WHEN 'receipt' THEN t.receipt::text
		WHEN 'receipts' THEN ARRAY[t.receipt]::text
	END;

-- A call of each routine that a role can be granted; if it takes ids, one with those of each tenant.
CREATE TABLE calls AS
SELECT DISTINCT p.proname::text AS routine,
	format(CASE p.prokind WHEN 'p' THEN 'CALL queen.%I(%s)' ELSE 'SELECT string_agg(r::text, '' '') FROM queen.%I(%s) r' END, p.proname,
		concat_ws(', ', string_agg(quote_nullable(argument(a.name, p.proname, t)), ', ' ORDER BY a.i) FILTER (WHERE a.i > 0),
			CASE WHEN p.proname IN ('schedule', 'schedule_bytes') THEN 'delay => ''1 h''' WHEN p.proname = 'declare_cron' THEN '''1'''
				WHEN p.proname IN ('push_many', 'enqueue_array') THEN '''{1}'''
				WHEN p.proname = 'begin_step' THEN '''{"cancellable": true}'''
				WHEN p.proname = 'list_job_causes' THEN '''dead'''
				WHEN p.proname = 'cancel_jobs' THEN '''ready''' WHEN p.proname IN ('retry_dead', 'delete_dead') THEN 'before => ''infinity'''
				WHEN p.proname = 'follow' THEN format('after => %L', t.position) END)) AS call
FROM tenants t, pg_proc p LEFT JOIN LATERAL unnest(p.proargnames) WITH ORDINALITY a (name, i) ON a.i <= p.pronargs - p.pronargdefaults
WHERE p.pronamespace = 'queen'::regnamespace AND has_function_privilege('ta', p.oid, 'EXECUTE') AND p.proname !~ '^(stat_|demand|throughput|list_problems|list_blocked|(list|sum)_.*_stats|.*capture|backfill|rebuild|deleted_until)' -- see 102_own_statistics, 166_problems and 336_capture_rights
GROUP BY t.name, t.position, p.oid;

-- Results that carry no mark are recognized by what each tenant gets itself.
CREATE TABLE results (name text, call text, result text);
DO $$
DECLARE
	c record;
	result text;
BEGIN
	FOR c IN SELECT * FROM tenants, calls WHERE routine IN ('count_jobs', 'count_timers', 'list_timers', 'list_options', 'list_cron_runs', 'next_timer', 'notify_channel') LOOP
		PERFORM set_config('queen.tenant', c.tenant::text, false);
		EXECUTE c.call INTO result;
		INSERT INTO results VALUES (c.name, c.call, result);
	END LOOP;
END
$$;
GRANT SELECT ON tenants, calls, results TO PUBLIC;

-- A checksum of each tenant's rows.
CREATE FUNCTION state() RETURNS jsonb LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
	RETURN (SELECT jsonb_object_agg(tenant, sum) FROM (SELECT tenant, sum(hashtid(ctid)) FROM (
		SELECT tenant, ctid FROM queen.queues
		UNION ALL SELECT q.tenant, g.ctid FROM queen.log_groups g JOIN queen.queues q USING (queue_id)
		UNION ALL SELECT q.tenant, c.ctid FROM queen.log_cursors c JOIN queen.log_groups USING (group_id) JOIN queen.queues q USING (queue_id)
		UNION ALL SELECT q.tenant, m.ctid FROM queen.messages m JOIN queen.queues q USING (log_id)
		UNION ALL SELECT q.tenant, k.ctid FROM queen.key_limits k JOIN queen.queues q USING (queue_id)
		UNION ALL SELECT q.tenant, s.ctid FROM queen.job_steps s JOIN queen.queues q USING (queue_id)
		UNION ALL SELECT q.tenant, d.ctid FROM queen.dismissals d JOIN queen.queues q USING (queue_id)
		UNION ALL SELECT tenant, ctid FROM queen.handlers
		UNION ALL SELECT tenant, ctid FROM queen.results
		UNION ALL SELECT tenant, ctid FROM queen.dead_letters
		UNION ALL SELECT tenant, ctid FROM queen.log_timers
		UNION ALL SELECT tenant, ctid FROM queen.log_timer_rules) r GROUP BY tenant) s);
END
$$;

-- Makes all calls and logs "routine:tenant" for each tenant that one has changed, read, or named in an error. Calls are rolled back, except
-- pushes, which write nothing before the commit: they go to a partition named after the probe. Does nothing until test.probe is set.
CREATE FUNCTION probe() RETURNS boolean LANGUAGE plpgsql SET search_path = public AS $$
DECLARE
	label text := current_setting('test.probe', true);
	before jsonb := state();
	after jsonb;
	c record;
	said text;
	detail text;
	hint text;
	reached text[];
BEGIN
	IF coalesce(label, '') = '' THEN
		RETURN true;
	END IF;
	-- hotlist_reseed first: after a restart hotlist_candidates has nothing to show without it
	FOR c IN SELECT * FROM calls ORDER BY routine DESC LOOP
		after := before;
		BEGIN
			IF c.routine ~ '^push' THEN
				EXECUTE replace(c.call, ') r', format(', partition => %L) r', label || ' ' || c.routine));
				CONTINUE;
			END IF;
			EXECUTE c.call INTO said;
			after := state();
			RAISE '%', said;
		EXCEPTION WHEN OTHERS THEN
			GET STACKED DIAGNOSTICS said = MESSAGE_TEXT, detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
		END;
		reached := reached || ARRAY(SELECT c.routine || ':' || name FROM tenants t
			WHERE before -> tenant::text IS DISTINCT FROM after -> tenant::text OR concat(said, detail, hint) ~ format('of %s|%s', name, tenant)
				OR (name, c.call, said) IN (TABLE results));
	END LOOP;
	RAISE LOG 'probe % reached [%]', label, array_to_string(reached, ' ');
	RETURN true;
END
$$;

-- The places. All belong to ta.
CREATE TABLE customers (id int PRIMARY KEY);
ALTER TABLE customers OWNER TO tb;
GRANT ALL ON customers TO PUBLIC;
SET ROLE ta;
CREATE FUNCTION definer() RETURNS boolean SECURITY DEFINER RETURN probe();
CREATE FUNCTION immutable(int) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN public.probe(); END';
CREATE FUNCTION on_row() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM probe(); RETURN OLD; END';
CREATE FUNCTION on_row_definer() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN PERFORM probe(); RETURN OLD; END';
CREATE FUNCTION on_ddl() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN PERFORM probe(); END';
CREATE FUNCTION on_ddl_definer() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN PERFORM probe(); END';
CREATE VIEW plain AS SELECT probe();
CREATE MATERIALIZED VIEW materialized AS SELECT probe();
CREATE TABLE indexed AS SELECT 1 AS id;
CREATE INDEX ON indexed (immutable(id));
CREATE TABLE inserted (id int);
CREATE INDEX ON inserted (immutable(id));
CREATE TABLE secured AS SELECT 1 AS id;
ALTER TABLE secured ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY probe ON secured USING (probe());
CREATE TABLE triggered (id int);
CREATE TRIGGER invoker AFTER INSERT ON triggered FOR EACH ROW WHEN (NEW.id = 1) EXECUTE FUNCTION on_row();
CREATE CONSTRAINT TRIGGER definer AFTER INSERT ON triggered INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.id = 2) EXECUTE FUNCTION on_row_definer();
CREATE TABLE cascaded (id int REFERENCES customers ON DELETE CASCADE);
CREATE TRIGGER before BEFORE DELETE ON cascaded FOR EACH ROW WHEN (OLD.id = 1) EXECUTE FUNCTION on_row();
CREATE TRIGGER after AFTER DELETE ON cascaded FOR EACH ROW WHEN (OLD.id = 2) EXECUTE FUNCTION on_row();
-- a superuser bypasses policies, except through the view of another role
CREATE VIEW secured_rows AS TABLE secured;
RESET ROLE;
CREATE EVENT TRIGGER invoker ON ddl_command_start WHEN TAG IN ('DROP TABLE') EXECUTE FUNCTION on_ddl();
CREATE EVENT TRIGGER definer ON ddl_command_start WHEN TAG IN ('DROP VIEW') EXECUTE FUNCTION on_ddl_definer();
