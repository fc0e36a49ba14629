# Handlers under load, through killed processes, crashes and failovers: the soak's rules for their history hold.
# SEED=1 decides the messages and the order of the faults, and ROUNDS=1 how often each fault happens.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use List::Util qw(shuffle);
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('handler_history', streaming => 1,
	settings => "restart_after_crash = on\nmax_worker_processes = 80\nshared_buffers = 16MB\nwal_keep_size = 256MB");
my @nodes = ($node);
my $processes = q{FROM pg_stat_activity WHERE backend_type = 'queen handler'};
my $violations = q{SELECT * FROM handled.violations};

sub sql { return $node->safe_psql('postgres', $_[0], timeout => $PostgreSQL::Test::Utils::timeout_default); }
sub await { return wait_for_sql($node, "SELECT $_[0]", $_[0]); }
sub await_progress { await('effects >= 10 + ' . sql('SELECT effects FROM handled.figures') . ' FROM handled.figures'); }
sub busy_process { return wait_until(sub { sql("SELECT pid $processes AND state = 'active' ORDER BY random() LIMIT 1") }, 'a call'); }
sub cancel_call { return sql('SELECT pg_cancel_backend(' . busy_process() . ')'); }

sub start_load
{
	return load($node, '-c 2 -R 150 --random-seed ' . int(rand(1e9)),
		send => "\\set seed random(0, 999999999)\nSELECT handled.send_some(:seed / 1e9);");
}

# Runs a function while at least two processes of one handler are between their effect and its commit.
sub during_calls
{
	my ($fault) = @_;
	my $gate = background($node);
	my $waiting = q{FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 1 AND NOT granted};

	$gate->query_safe('SELECT pg_advisory_lock(1)');
	await("max((SELECT count(*) $waiting AND pid = ANY (pids))) > 1 FROM queen.pg_stat_queen_handlers");
	$fault->(sql("SELECT min(pid) $waiting"));
	$gate->{run}->kill_kill;
}

sub new_standby
{
	my $standby = PostgreSQL::Test::Cluster->new('handler_history_' . @nodes);

	$node->backup('backup');
	$standby->init_from_backup($node, 'backup', has_streaming => 1);
	$standby->start;
	push @nodes, $standby;
	return $standby;
}

my %faults = (
	'cancelled calls' => sub { cancel_call() foreach 1 .. 10 },
	'terminated processes' => sub { sql('SELECT pg_terminate_backend(' . busy_process() . ')') foreach 1 .. 10 },
	'kill -9 of a handler' => sub { during_calls(sub { kill_and_revive($node, $_[0]) }) },
	'kill -9 of the postmaster' => sub { kill_and_revive($node, 0) },
	'a restart' => sub { during_calls(sub { $node->restart }) },
	'a failover to a synchronous standby' => sub {
		my $standby = new_standby();

		sql(q{ALTER SYSTEM SET synchronous_standby_names = '*'; SELECT pg_reload_conf()});
		await(q{sync_state = 'sync' FROM pg_stat_replication});
		await_progress();
		during_calls(sub { $node->stop('immediate') });
		($node = $standby)->promote;
	},
	'a failover that loses commits' => sub {
		my $standby = new_standby();

		await_progress();
		$standby->stop;
		await_progress();
		$node->stop('immediate');
		$standby->start;
		($node = $standby)->promote;
	});

sql(slurp_file("$FindBin::RealBin/../soak/handlers.sql"));
sql(q{
	CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END';
	CREATE TRIGGER gate AFTER INSERT ON handled.effects EXECUTE FUNCTION gate()});
# here there are processes for all, so no turn ends
sql(q{SELECT queen.declare_handler('handled batches', 'handled.jobs(queen.delivery[])', options => '{"workers": 3, "max_messages": 7}')});
srand($ENV{SEED} || 1);
foreach my $fault (shuffle((sort keys %faults) x ($ENV{ROUNDS} || 1)))
{
	my $load = start_load();

	await_progress();
	$faults{$fault}->();
	$load->{h}->kill_kill;
	is(sql("$violations WHERE rule <> 'lost' LIMIT 10"), '', "no effect is doubled or out of order after $fault");
}

my $load = start_load();

await_progress();
# the load brings about the other figures by itself
wait_until(sub { cancel_call(); sql('SELECT interrupted FROM handled.figures') >= 5 }, 'interrupted calls');
load_until(sub { sql('SELECT least(retried, batched, interrupted, dead) >= 5 FROM handled.figures') eq 't' }, $load);
finish_load($load, 'there were retries, arrays, interrupted calls and dead letters');
await('handled.pending() = 0');
note(sql('SELECT to_json(f) FROM handled.figures f'));
is(sql("$violations LIMIT 10"), '', 'in the end, each message has taken effect once and in order, or is dead after its attempts');
is(sql('SELECT * FROM queen.verify()'), '', 'queen.verify() finds nothing');
foreach my $server (@nodes)
{
	check_log($server);
	is(join("\n", slurp_file($server->logfile) =~ /handler .* failed: (?!planned failure|canceling statement due to user).*/g), '',
		'no retry hides another error');
}

done_testing();
