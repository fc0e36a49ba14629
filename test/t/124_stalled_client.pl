# A client takes messages in a transaction and stops reading. The manual names what ends its session.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('stalled_client', settings => "queen.databases = 'none'\nlisten_addresses = '127.0.0.1'\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $take = "SELECT message FROM queen.pop('q', partition => 'Default', lease_time => '1 h')";

# Take the message, with more output than the system buffers. Nobody reads the pipe, so psql stops reading, too.
sub stall
{
	my ($host, $settings) = @_;
	my $pid = open(my $pipe, '-|', 'psql', '-qXAt', '-d', "host=$host port=" . $node->port . ' dbname=postgres application_name=stalled',
		'-c', $settings, '-c', 'BEGIN', '-c', "COPY (SELECT repeat('x', 100000) FROM ($take) m, generate_series(1, 10000)) TO STDOUT") or die $!;

	return sub { kill 'KILL', $pid; close($pipe) };
}

sub is_redelivered
{
	wait_until(sub { $sql->("SELECT attempt FROM queen.pop('q', auto_ack => true)") eq '2' }, $_[0]);
	pass($_[0]);
}

$sql->(q{SELECT queen.create_queue('q', options => '{"retry_delay": 0}'), queen.subscribe('q', 'default'), queen.push('q', '1')});
my $stalled = "FROM queen.pg_stat_queen_blocked b JOIN pg_stat_activity a ON a.pid = b.blocking_pid WHERE a.wait_event = 'ClientWrite'";
my $end = stall($node->host, "SET idle_in_transaction_session_timeout = '1 h'");
wait_for_sql($node, "SELECT a.state = 'active' AND b.reason = 'open transaction' $stalled", 'the client to stall');
pass('pg_stat_queen_blocked names the session, which is not idle');
$sql->("SELECT pg_terminate_backend(b.blocking_pid) FROM queen.pg_stat_queen_blocked b");
is_redelivered('pg_terminate_backend gives its messages back');
$end->();

SKIP:
{
	# older kernels do not apply it while the peer's window is closed
	my ($major, $minor) = `uname -sr` =~ /^Linux (\d+)\.(\d+)/;

	skip 'not available: Linux 5.11', 1 unless $major && $major * 1000 + $minor >= 5011;
	$sql->("SELECT queen.push('q', '2')");
	$end = stall('127.0.0.1', "SET tcp_user_timeout = '500 ms'");
	wait_until(sub { slurp_file($node->logfile) =~ /could not send data to client: Connection timed out/ }, 'the connection to time out');
	is_redelivered('so does tcp_user_timeout');
	$end->();
}

check_log($node);
done_testing();
