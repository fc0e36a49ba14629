# Whose queues does code of tenant A reach in a session of somebody else? Every routine that a role can be granted is called in every place where
# PostgreSQL runs code, and must reach one tenant only: A where the code runs as its owner, otherwise the session's. The log of the test is the table.
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my ($sharedir) = run_command([ 'pg_config', '--sharedir' ]);
my $has_cron = -e "$sharedir/extension/pg_cron.control";
my $node = new_node('places', preload => $has_cron ? 'queen, pg_cron' : 'queen',
	settings => "queen.timers = off\nautovacuum = off\njit = off\ncron.use_background_workers = on\nmax_worker_processes = 16\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0], extra_params => [ '-U', $_[1] // 'dba' ]) };
$node->safe_psql('postgres', slurp_file("$FindBin::RealBin/017_tenant_places.sql"));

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

# Procedures cannot run in any of the places, and the results of the other two are the same for all tenants.
# A new routine fails here until argument() gives it values with which it reads or changes something.
my @all = split ' ', $sql->(q{SELECT DISTINCT routine FROM calls WHERE routine NOT IN ('maintain', 'wait', 'list_rights', 'hotlist_reseed')});
my @readers = grep { /^(count_|list_|peek|find|lag|next_timer|notify_channel|status|hotlist_candidates)/ } @all;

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

	$sql->(join('', map { "BEGIN; SET LOCAL test.probe = '$role$_'; $places[$_][1]; COMMIT;\n" } 0 .. $#places), $role);
	while (my ($i, $place) = each @places)
	{
		my $tenant = $place->[2] // $own;
		is(reached("$role$i"), expected($tenant, $place->[3]), "session of $role, $place->[0]: $tenant");
	}
}

SKIP:
{
	skip 'pg_cron is not installed', 7 unless $has_cron;
	my @jobs = ([ 'ta', 'probe', 'A' ], [ 'tb', 'probe', 'B' ], [ 'dba', 'probe', 'nil' ], map { [ $_, 'definer', 'A' ] } qw(tb tnil dba));
	my $schedule = sub { return "SELECT cron.schedule_in_database('$_[0]', '\@reboot', \$\$$_[2]\$\$, 'postgres', '$_[1]');" };

	# the lock keeps a probe from meeting the rows that another has locked
	$sql->('CREATE EXTENSION pg_cron; ALTER ROLE api SET queen.max_queues = 1;'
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
	$sql->('ALTER ROLE api RESET queen.max_queues');
}

my $pooler;
END { local $?; $pooler->kill_kill if $pooler }

SKIP:
{
	skip 'QUEEN_PGBOUNCER does not name a pgbouncer', 7 unless $ENV{QUEEN_PGBOUNCER};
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
	for (my $i = 0; $i < 1800 && !run_log([ 'pg_isready', '-h', $dir, '-p', $port, '-U', 'ta', '-d', 'postgres' ]); $i++)
	{
		select(undef, undef, undef, 0.1);
	}
	my @clients = ([ 'ta', '', 'probe', 'A' ], [ 'tb', '', 'probe', 'B' ], [ 'api', 'A', 'probe', 'A' ], [ 'api', 'B', 'probe', 'B' ],
		[ 'api', 'B', 'definer', 'A' ], [ 'api', '', 'probe', 'nil' ]);
	while (my ($i, $client) = each @clients)
	{
		my ($role, $chosen, $function, $tenant) = @$client;
		my $pid = $node->safe_psql('postgres', "BEGIN; SET LOCAL test.probe = 'pooled$i';" . ($chosen && $set->($chosen)) . "SELECT pg_backend_pid() FROM $function(); COMMIT",
			connstr => "host=$dir port=$port dbname=postgres user=$role");

		$backends{ $pid + 0 } = 1 if $role eq 'api';
		is(reached("pooled$i"), expected($tenant), "pgbouncer, $role sets '$chosen', $function(): $tenant");
	}
	is(scalar keys %backends, 1, 'the clients of api shared one connection');
}

# ---- what works on all tenants ----

is($sql->(q{SELECT string_agg(relname, ' ') FROM pg_class WHERE relnamespace = 'queen'::regnamespace AND has_any_column_privilege('ta', oid, 'SELECT')}),
	'', "a tenant's admin may read no table, view or sequence");
is($sql->(q{SELECT string_agg(routine, ' ') FROM queen.list_rights() WHERE (right_of = 'owner') = (routine IN (SELECT routine FROM calls))}),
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
