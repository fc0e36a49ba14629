# Timers that keep failing, here at the wraparound limit, are logged and listed as a problem until they fire again.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('main', streaming => 'logical', settings => "autovacuum_naptime = 1\nqueen.sleep_after = 1\nqueen.timers = off\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $problem = "FROM queen.list_problems() WHERE code = 'timers_stopped'";
my $logged = sub { return scalar(() = slurp_file($node->logfile) =~ /timers of database "postgres" $_[0]/g) };

# the slot keeps VACUUM from ending the emergency
$sql->(q{
	CREATE ROLE admin;
	SELECT queen.grant_admin('admin'), queen.push('q', '0'), queen.schedule('q', 't', '1', now());
	SELECT pg_create_logical_replication_slot('old', 'pgoutput')});
$node->stop;

# one segment of pg_xact holds 2^20 transactions; the server stops 3 million before 2^31
my $segment = 2046;
append_to_file(sprintf('%s/pg_xact/%04X', $node->data_dir, $segment), "\0" x 2**18);
system_or_bail('pg_resetwal', '-x', $segment * 2**20 + 1, $node->data_dir);
$node->append_conf('postgresql.conf', 'queen.timers = on');
$node->start;

wait_for_sql($node, "SELECT count(*) = 1 $problem", 'the problem');
like($sql->("SELECT severity, detail $problem"), qr/^critical\|.*not accepting commands/, 'the problem gives the error');
like($sql->("SET ROLE admin; SELECT detail $problem"), qr/attempts failed\.$/, 'but not to the admin of one tenant');
wait_until(sub { $logged->('have been failing') }, 'the warning');

my $since = $sql->("SELECT since $problem");
$sql->("SELECT pg_terminate_backend(pid, 180000) FROM pg_stat_activity WHERE backend_type ~ '^queen' AND datname IS NOT NULL");
is($sql->("SELECT since $problem"), $since, 'it outlasts the worker');

$sql->("SELECT pg_drop_replication_slot('old')");
wait_for_sql($node, "SELECT count(*) = 0 $problem", 'the problem to end');
is($sql->("SELECT count(*) FROM queen.peek('q')"), 2, 'the timer fires after the repair');
is($logged->('have been failing') . $logged->('are firing again'), '11', 'beginning and end are logged once each');

check_log($node);
done_testing();
