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

restart_with('queen.max_workers = 2');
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
is(sql('SELECT count(DISTINCT pg_xact_commit_timestamp(xmin)) FROM effects'), 4, 'each call has committed by itself');
check_log($node);

done_testing();
