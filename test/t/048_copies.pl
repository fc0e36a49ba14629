# Copies of a database: one that is restored while the server runs, whose timers are overdue, and one that is to stay quiet.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Clock;
use Queen;
use Test::More;
use Workers;

my $node = new_node('copies', settings => "queen.databases = 'none'\nmax_worker_processes = 16\n");
my $sql = sub { return $node->safe_psql($_[1] // 'postgres', $_[0]) };
my $databases = sub { $node->adjust_conf('postgresql.conf', 'queen.databases', "'$_[0]'"); $node->reload };
my $waiting = 'SELECT count(*) FROM queen.log_timers';

$sql->("SELECT queen.push('q', to_jsonb(n), 'p' || n) FROM generate_series(1, 3) n; SELECT queen.schedule('later', 'k' || n, to_jsonb(n), delay => '0') FROM generate_series(1, 3) n");
my $dump = $node->backup_dir . '/all';
my $timers = $node->backup_dir . '/timers';
mkdir $node->backup_dir;
$node->command_ok([ 'pg_dump', '-h', $node->host, '-p', $node->port, '-Fc', '-f', $dump, 'postgres' ], 'a dump with timers that are overdue');
$node->command_ok([ 'pg_dump', '-h', $node->host, '-p', $node->port, '--data-only', '-t', 'queen.log_timers', '-f', $timers, 'postgres' ], '… and one of the timers alone');

# ---- who may dump ----

$sql->('CREATE ROLE landlord LOGIN; ALTER DATABASE postgres OWNER TO landlord');
my @by_owner = ('pg_dump', '-h', $node->host, '-p', $node->port, '-U', 'landlord', '-f', "$dump by its owner", 'postgres');
$node->command_fails_like(\@by_owner, qr/permission denied|may lack SELECT privilege/, 'the owner of the database may not read the queues');
$sql->('GRANT pg_read_all_data TO landlord');
$node->command_ok(\@by_owner, '… but a member of pg_read_all_data may');

# ---- while it is loaded ----

# the pulse never looks by itself
restart_with_stopped_clock($node);
$sql->('CREATE DATABASE loaded');
$sql->('CREATE EXTENSION queen', 'loaded');
$databases->('loaded');
come($node, 'loaded', 'a database that is restored');
my $task = "FROM queen.pg_stat_queen_workers WHERE database = 'loaded' AND task = 'timers'";
ok($node->poll_query_until('postgres', "SELECT next_run > last_run + interval '30 s' $task"), 'its pulse rests, since there is no timer');
my $rests_until = $sql->("SELECT next_run $task");
my $restore = $node->background_psql('loaded', on_error_stop => 0);
my $restore_pid = $restore->query('SELECT pg_backend_pid()');
$restore->query("\\i $timers");
ok($node->poll_query_until('postgres', "SELECT next_run <> '$rests_until' $task"), 'it is told of those that are loaded');
is($sql->($waiting, 'loaded'), '3', '… and fires none as long as the session may load more');
like($sql->("SELECT string_agg(item || ' ' || state, ', ') FROM queen.status()", 'loaded'), qr/workers waiting/, '… which queen.status() says');
is($node->safe_psql('loaded', 'SELECT queen.fire_timers()'), '0', '… nor does queen.fire_timers()');
$restore->quit;
wait_until(sub { !kill 0, $restore_pid }, 'the session to end');
# a task that was put off is tried again after a second
advance_clock(1, 'monotonic');
ok($node->poll_query_until('loaded', 'SELECT count(*) = 0 FROM queen.log_timers'), 'they fire when it has ended');
is($sql->("SELECT count(*) FROM queen.peek('later', max_messages => 10)", 'loaded'), '3', '… each of them once');

# ---- a copy that is to stay quiet ----

$sql->('CREATE DATABASE quiet');
$node->command_ok([ 'pg_restore', '-h', $node->host, '-p', $node->port, '-d', 'quiet', $dump ], 'a copy in a database that queen.databases leaves out');
$sql->('CREATE DATABASE other');
$sql->('CREATE EXTENSION queen', 'other');
$databases->('loaded, other');
come($node, 'other', 'the launcher has looked at all databases');
nobody($node, 'quiet', 'the copy');
is($sql->($waiting, 'quiet'), '3', 'none of its timers has fired');
like($sql->("SELECT string_agg(item || ' ' || state || ' ' || (hint ~ 'queen.databases'), ', ') FROM queen.status()", 'quiet'), qr/timers stopped true/, '… and queen.status() says why');
$databases->('');
ok($node->poll_query_until('quiet', 'SELECT count(*) = 0 FROM queen.log_timers'), 'they fire when it is named again');
is($sql->("SELECT count(*) FROM queen.peek('later', max_messages => 10)", 'quiet') . $sql->('SELECT * FROM queen.verify()', 'quiet'), '3', '… and the copy is whole');

$node->stop;
check_log($node);
done_testing;
