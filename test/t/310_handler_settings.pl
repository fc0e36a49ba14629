# Handlers under a role's time limits, in a database that is dropped, and on servers that have no process for them.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Handlers;
use Queen;
use Test::More;

my $node = handlers_node('handler_settings', settings => 'track_commit_timestamp = on');
my $state = q{SELECT state, wait_reason FROM queen.pg_stat_queen_handlers WHERE queue = 'jobs'};

sub restart_with
{
	$node->append_conf('postgresql.conf', $_[0]);
	$node->restart;
}

# The gate stays closed, and the default limit is longer than the test's patience.
close_gate();
foreach my $case ([qw(ann statement_timeout)], [qw(bob queen.max_handler_timeout)])
{
	my ($role, $setting) = @$case;

	new_role($role);
	declare($role, role => $role, queue => '"max_delivery_attempts": 1');
	sql("ALTER ROLE $role SET $setting = '1s'");
	send_to($role, '1, "gate": 1');
	like(dead($role), qr/^1\|1\|/, "the role's $setting ends a call");
}
open_gate();

sql('CREATE DATABASE doomed');
$node->safe_psql('doomed', q{CREATE EXTENSION queen; CREATE FUNCTION hang() RETURNS void LANGUAGE sql AS 'SELECT pg_sleep(3600)';
	SELECT queen.declare_handler('jobs', 'hang()'), queen.enqueue('jobs', '1')});
await(q{bool_or(wait_event = 'PgSleep') AND bool_and(backend_type <> 'client backend') FROM pg_stat_activity WHERE datname = 'doomed'});
is(($node->psql('postgres', 'DROP DATABASE doomed'))[2], '', 'a call makes way for DROP DATABASE');

# Let parallel queries take so many worker slots, each those that are free. Returns a function that ends them.
sub take_slots
{
	my ($count) = @_;
	my $query = 'SELECT count(*) FROM wide WHERE pg_sleep(n + 3600) IS NULL';
	my @sessions;

	while (sql(q{SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'parallel worker'}) < $count)
	{
		push @sessions, background($node);
		$sessions[-1]->query_until(qr/started/, "SET max_parallel_workers_per_gather = 8; SET parallel_setup_cost = 0; SET min_parallel_table_scan_size = 0;\n\\echo started\n$query;\n");
		await('count(*) = ' . @sessions . q{ FROM pg_stat_activity WHERE backend_type = 'client backend' AND wait_event = 'PgSleep'});
	}
	return sub {
		sql(q{SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' AND wait_event = 'PgSleep'});
		$_->{run}->kill_kill foreach @sessions;
	};
}

sql('CREATE TABLE wide (n) WITH (parallel_workers = 8, autovacuum_enabled = off) AS SELECT generate_series(1, 100000)');
declare('crowded', queue => '"max_delivery_attempts": 1');
restart_with('max_worker_processes = 8');
await(q{count(*) = 2 FROM pg_stat_activity WHERE backend_type IN ('queen pulse', 'queen keeper') AND datname = 'postgres'});

my $free_slots = take_slots(4);

close_gate();
send_to('crowded', '1, "gate": 1');
at_gate();
sql(q{SELECT queen.create_queue('timed', 'log'), queen.schedule('timed', 'k', '1', delay => '0.1 s')});
ok(await(q{count(*) = 1 FROM queen.peek('timed')}), 'with only two worker slots left to queen, a handler does not stop timers');
open_gate();
await_effects('crowded', 1);
$free_slots->();

# No slot is kept for a database that is left out.
restart_with("queen.sleep_after = 0\nqueen.databases = none");
await(q{count(*) = 0 FROM pg_stat_activity WHERE backend_type IN ('queen handler', 'queen pulse', 'queen keeper')});
$free_slots = take_slots(6);
$node->append_conf('postgresql.conf', "queen.databases = ''");
$node->reload;
send_to('crowded', 2);
ok(handler_is('crowded', q{state = 'off' AND wait_reason = 'all background worker slots are taken'}), 'with none, the view says so');
$free_slots->();
is(await_effects('crowded', 2), '1 2', 'and the wait uses no attempt');

restart_with("queen.max_workers = 2\nqueen.sleep_after = -1");
declare($_) foreach qw(jobs log);
send_to($_, 1, '2, "do": "SELECT 1 / 0"', 3) foreach qw(jobs log);
await(q{count(pid) > 0 FROM queen.pg_stat_queen_workers WHERE database = 'postgres' AND runs > 0});
is(sql($state), 'off|the settings leave no process for handlers', 'the last process is kept for timers and clean-up');
is(sql(q{SELECT DISTINCT wait_reason FROM queen.list_jobs('jobs')}), 'handlers_off', 'jobs do not claim to wait for a turn');

restart_with("shared_preload_libraries = ''");
is(sql($state), 'off|queen is not preloaded', 'without preloading, the view says so');
is(sql_as('app', q{CALL queen.run_handlers('jobs', options => '{"max_time": 0}')}), '1|0', 'max_time ends run_handlers after a call');
is(sql_as('app', 'CALL queen.run_handlers()'), '3|4', 'otherwise it goes on until nothing is ready');
like(effects($_) . ' ' . dead($_), qr/^1 3 2\|2\|division by zero/, "$_: with effects, retries and dead letters") foreach qw(jobs log);
is(sql(q{SELECT count(DISTINCT pg_xact_commit_timestamp(xmin)) FROM effects WHERE queue IN ('jobs', 'log')}), 4, 'each call has committed by itself');
check_log($node);

done_testing();
