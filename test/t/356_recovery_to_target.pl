# After a recovery to a point in time, the log says what is about to run, and the guide's steps hold it. A failover needs no hand.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Handlers;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = handlers_node('damaged', streaming => 1, settings => "wal_keep_size = 1GB\n");
my $guide = slurp_file("$FindBin::RealBin/../../docs/guide/backups.md");
my ($hold, $release) = $guide =~ /^## Recover to a point in time\n.*?^```\n(.*?)^```.*?^```sql\n(.*?)^```/ms or die 'the guide lacks the steps';
my $orders = 'SELECT count(*) FROM orders';

sql_as('app', q{CREATE TABLE orders AS SELECT generate_series(1, 1000);
	CREATE FUNCTION tidy() RETURNS void LANGUAGE sql AS 'DELETE FROM orders'; SELECT queen.declare_handler('tidy', 'tidy()')});
sql(q{ALTER SYSTEM SET queen.databases = postgres, other; CREATE DATABASE other OWNER app});
$node->safe_psql('other', q{SET ROLE app; CREATE SCHEMA queen;
	CREATE VIEW queen.handlers AS SELECT 'a' AS function_schema, 'stranger' AS function_name, 'q' AS queue});
$node->backup('backup');
sql(q{ALTER SYSTEM SET queen.timers = off; SELECT pg_reload_conf()});
await(q{EXISTS (SELECT FROM queen.list_problems() WHERE code = 'timers_off')});
sql(q{SELECT queen.declare_cron('tidy', 'nightly', '@every 1s', '{}'), queen.enqueue('mail', '1', delay => '1s');
	SELECT queen.enqueue('purge', '1'); SELECT FROM queen.dequeue('purge')});
await(q{bool_and(visible_at < now()) FROM queen.log_timers});
sql(q{SELECT pg_create_restore_point('before_damage'); SELECT pg_switch_wal()});

sub recovered
{
	my ($name, $settings) = @_;
	my $copy = PostgreSQL::Test::Cluster->new($name);

	$copy->init_from_backup($node, 'backup');
	$copy->append_conf('postgresql.auto.conf', "restore_command = 'cp " . $node->data_dir . "/pg_wal/%f %p'\n$settings");
	$copy->set_recovery_mode;
	$copy->start;
	return $copy;
}

sub promote
{
	my ($copy) = @_;

	wait_for_sql($copy, 'SELECT pg_is_wal_replay_paused()', 'the target');
	$copy->safe_psql('postgres', 'SELECT pg_wal_replay_resume()');
	wait_for_sql($copy, 'SELECT NOT pg_is_in_recovery()', 'the promotion');
}

sub log_of { my ($copy, $awaited) = @_; return wait_until(sub { slurp_file($copy->logfile) =~ /($awaited.*)/s && $1 }, $awaited) }

my $copy = recovered('unheld', "recovery_target_name = 'before_damage'");
like(log_of($copy, 'WARNING: +queen: timers'), qr/queen\.databases = none/, 'during the recovery, the log warns and names the setting');
promote($copy);
ok($copy->poll_query_until('postgres', "SELECT ($orders) = 0"), 'without it, the rule runs again');
like(slurp_file($copy->logfile), qr/about to run.*"nightly"/s, '... after the log has named it');
unlike(slurp_file($copy->logfile), qr/stranger/, 'a view that only has the name of a table of queen is not read');
$copy->stop;

$copy = recovered('held', $hold =~ s/recovery_target_time = .*/recovery_target_name = 'before_damage'/r);
like(log_of($copy, 'about to run in recovered database "postgres"'),
	qr/due: "nightly" of queue "tidy"\.\s+Timers.*: 1 for queue "mail"\.\s+Unfinished.*: 1 in queue "purge"\.\s+Handlers.*"public\.tidy" of queue "tidy"/, 'with it, the log lists what waits');
wait_for_sql($copy, q{SELECT runs > 0 FROM queen.pg_stat_queen_workers WHERE task = 'turns'}, 'the launcher');
is($copy->safe_psql('postgres', "SELECT ($orders), count(*) FROM queen.pg_stat_queen_workers WHERE worker <> 'launcher'"), '1000|0', '... and nothing runs');
$copy->safe_psql('postgres', "SELECT queen.pause_cron('tidy', 'nightly'); " . $release =~ s/recovery_target_time/recovery_target_name/r);
unlike(slurp_file($copy->data_dir . '/postgresql.auto.conf'), qr/recovery_target/, 'no target is left for a later standby');
wait_for_sql($copy, q{SELECT count(*) = 1 FROM queen.list_jobs('mail', 'ready')}, 'the delayed job');
is($copy->safe_psql('postgres', $orders), 1000, 'after the release, all but the paused rule goes on');
$copy->restart;
wait_for_sql($copy, q{SELECT bool_or(pid IS NOT NULL) FROM queen.pg_stat_queen_workers WHERE worker = 'keeper'}, 'a keeper');
is(scalar(() = slurp_file($copy->logfile) =~ /about to run/g), 1, 'a restart does not report it again');
$copy->stop;

$copy = recovered('failover', '');
ok($copy->poll_query_until('postgres', "SELECT ($orders) = 0"), 'a recovery to the end of the WAL goes on by itself');
unlike(slurp_file($copy->logfile), qr/about to run|as soon as this recovery/, '... without a word');
$copy->stop;

$node->stop;
done_testing;
