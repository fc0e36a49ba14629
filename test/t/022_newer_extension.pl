# A library refuses an extension that is newer than itself.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(sleep));    # it checks that no worker exits

my $primary = new_node('newer', streaming => 1, preload => 'queen, queen_cluster', settings => "queen_cluster.databases = postgres\nmax_worker_processes = 12");
$primary->backup('backup');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($primary, 'backup', has_streaming => 1);
$standby->start;

my $scripts = (run_command([ 'pg_config', '--sharedir' ]))[0] . '/extension';
my $newest = $primary->safe_psql('postgres', q{SELECT default_version FROM pg_available_extensions WHERE name = 'queen'});
my $has_plproxy = $primary->safe_psql('postgres', q{SELECT count(*) FROM pg_available_extensions WHERE name = 'plproxy'});
# later by number, but earlier as text: 1.10 for 1.3
my $newer = $newest =~ s/^(\d+)\.(\d+).*/"$1.1" . '0' x length($2)/er;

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
	my ($invalidation) = slurp_file("$scripts/$extension--1.4--$newest.sql") =~ /^(ALTER TABLE queen\.queues .*\n)/m or die 'no invalidation';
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
	is($primary->safe_psql('postgres', q{SELECT count(*) FROM queen_internal.stat_workers() WHERE last_sqlstate = '55000'}), '0', "newer $extension: no task fails");

	$primary->command_like([ 'pg_dump', '-h', $primary->host, '-p', $primary->port, 'postgres' ], qr/^COPY queen\.log_segments /m, "newer $extension: pg_dump works");
	$session->query_safe("SET client_min_messages = warning; DROP EXTENSION $extension CASCADE; CREATE EXTENSION $extension");
	like(error_of($session, $calls[0]), qr/^00000/, "newer $extension: it can be dropped and created again");
	$_->quit foreach $session, $reader;
}

my @calls = (q{SELECT count(*) FROM queen.describe_queues()}, q{SELECT queen.push('q', '1')}, q{SELECT count(*) FROM queen.pop('q', 'g', auto_ack => true)},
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
