# Workers.pm: what the tests of background workers ask of a server.
package Workers;

use strict;
use warnings;

use Clock;
use Exporter 'import';
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

our @EXPORT = qw(workers pids come go nobody quickly same run_tasks check_worker_log restart_with_stopped_clock suspend);

# Restart a server with a monotonic clock that moves only by advance_clock. No interval of queen ends then, so what still happens was caused by a
# message, and not by a periodic check. The wall clock runs on. After the next restart, the server has the real clock.
sub restart_with_stopped_clock
{
	my ($node) = @_;

	$node->append_conf('postgresql.conf', clock_settings());
	with_clock(sub { $node->restart });
	stop_clock('monotonic');
}

# Stop processes until the caller sends them SIGCONT. One that something else has stopped would be continued too early, so wait for that first.
sub suspend
{
	my @pids = @_;
	my $stopped = sub { return scalar grep { slurp_file("/proc/$_/stat") =~ /\) T / } @pids };

	wait_until(sub { $stopped->() == 0 }, 'processes to run');
	wait_until(sub { kill 'STOP', @pids; $stopped->() == @pids }, 'processes to stop');
}

# The workers of a database as "keeper running pulse running"; asked in postgres.
sub workers
{
	my ($node, $database) = @_;
	return $node->safe_psql('postgres', "SELECT coalesce(string_agg(DISTINCT worker || ' ' || state, ' '), '') FROM queen.pg_stat_queen_workers WHERE database = '$database'");
}

# Their processes as the server knows them.
sub pids
{
	my ($node, $database) = @_;
	return $node->safe_psql('postgres', "SELECT coalesce(string_agg(backend_type || ' ' || pid, ', ' ORDER BY backend_type), '') FROM pg_stat_activity WHERE datname = '$database' AND backend_type LIKE 'queen %'");
}

# Make all tasks due by a reload, and wait until the launcher, and then the workers of a database, have run them. A worker reads its messages between
# two tasks, so they have all had their chance to act on what happened before.
sub run_tasks
{
	my ($node, $database) = @_;

	foreach my $who ("worker = 'launcher'", defined $database ? "database = '$database'" : ())
	{
		my $since = $node->safe_psql('postgres', 'SELECT now() WHERE pg_reload_conf()');
		my $behind = "SELECT count(*) FROM queen.pg_stat_queen_workers WHERE $who AND pid IS NOT NULL AND (last_run > '$since') IS NOT TRUE";

		wait_until(sub { $node->safe_psql('postgres', $behind) == 0 }, "the tasks of $who");
	}
}

# Both workers come.
sub come
{
	my ($node, $database, $what) = @_;

	wait_until(sub { pids($node, $database) =~ /^queen keeper \d+, queen pulse \d+$/ && workers($node, $database) eq 'keeper running pulse running' }, "$what: the workers to come");
	pass("$what: they come");
}

# Nobody works there, even after the launcher's next scan. A keeper may come for a moment, to look for the extension.
sub nobody
{
	my ($node, $database, $what) = @_;
	my $empty = sub { return workers($node, $database) . pids($node, $database) eq '' };

	wait_until($empty, $what);
	run_tasks($node);
	wait_until($empty, "$what, after a scan");
	pass($what);
}

# Both go, from the server's list too.
sub go
{
	my ($node, $database, $what) = @_;

	wait_until(sub { pids($node, $database) eq '' }, "$what: the workers to go");
	pass("$what: they go");
}

# They are those that they were, after they have had the chance to make a mistake.
sub same
{
	my ($node, $database, $before, $what) = @_;

	run_tasks($node, $database);
	is(pids($node, $database), $before, "$what: they stay");
}

# A statement that must not wait for a timeout of queen's. With a stopped clock it would hang if it did.
sub quickly
{
	my ($node, $database, $statement, $what) = @_;
	my ($rc, $out, $err) = $node->psql($database, $statement, timeout => $PostgreSQL::Test::Utils::timeout_default);

	is($rc, 0, $what) or diag($err);
	return $out;
}

# Nothing of what workers have brought into logs elsewhere. allowed: FATAL lines that a test asks for. A client's session may be still about to go when
# the server stops, and autovacuum may be at work then, or when a database is dropped; what ends a worker has another wording.
sub check_worker_log
{
	my ($node, $allowed) = @_;
	my $log = slurp_file($node->logfile);

	# Only an idle worker exits silently; the server reports one that is starting or busy at a shutdown.
	$log =~ s{received fast shutdown request.*?database system is shut down}{$& =~ s/FATAL:  terminating background worker//gr}gse;
	my @bad = grep { /still waiting for backend with PID|could not find|is being accessed by other users|FATAL:  (?!terminating (?:connection|autovacuum process) due to administrator command)/ } split /\n/, $log;

	@bad = grep { $_ !~ $allowed } @bad if defined $allowed;
	is(scalar @bad, 0, 'the server log tells of no worker that was in the way, or died of something') or diag(join("\n", @bad[0 .. ($#bad > 10 ? 10 : $#bad)]));
	check_log($node, qr/terminated by signal 9/);
}

1;
