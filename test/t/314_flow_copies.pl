# Flows go on after a restart, on a promoted standby, in a restored dump, and in a database that was updated.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Flows;
use Queen;
use Test::More;

turn_off(qw(cleanup));    # the test runs it by hand

# without a pulse, the news stay unread until each copy is made
my $node = new_node('flow_copies', streaming => 1, settings => "queen.databases = 'none'\nmax_worker_processes = 24\n");
my $dump = $node->basedir . '/dump';
my @server = ('-h', $node->host, '-p', $node->port);
my $steps = q{SELECT j.name, state(j.name), s.* FROM jobs j, queen.list_steps(j.name, id) WITH ORDINALITY s ORDER BY 1, ordinality};

sub begin_flows
{
	return $node->safe_psql($_[0], flow_helpers() . q{
		CALL flow('half', 2); CALL finish('half1');
		CALL flow('held', 1); CALL take('held1');
		SELECT queen.save_step(id('held1'), receipt('held1'), 'approval', '7'), queen.fail(id('held1'), receipt('held1'));
		CALL flow('asked'); CALL take('asked'); SELECT await('asked', '3 days');
		CALL flow('early'); SELECT signal('early', '2');
		CALL queen.maintain();
		CALL flow('unread', 1); CALL finish('unread1');
		CALL flow('cancelled', 1); SELECT queen.cancel_job('cancelled', id('cancelled'))});
}

sub flows_go_on
{
	my ($server, $database, $where) = @_;

	ok($server->poll_query_until($database, q{SELECT state('unread') = 'ready' AND state('cancelled1') IS NULL}), "$where: old news are read");
	is($server->safe_psql($database, q{CALL queen.maintain(); SELECT state('half'), state('held'), state('asked')}),
		'waiting|waiting|waiting', "$where: the others still wait");
	is($server->safe_psql($database, q{
		SELECT signal('asked'), queen.retry_dead('held1', before => 'infinity');
		CALL finish('half2'); CALL take('asked'); CALL take('early'); CALL take('held1');
		SELECT await('asked'), await('early'), await('held1'), queen.complete(id('held1'), receipt('held1'), '3')}),
		"signalled|1\nsignalled 1|signalled 2|saved 7|t", "$where: steps and signals are kept");
	$server->poll_query_until($database, q{SELECT state('half') = 'ready' AND state('held') = 'ready'}) or die "$where: no wakeup";
	is($server->safe_psql($database, q{CALL take('half'); CALL take('held'); SELECT results('half'), results('held');
		SELECT * FROM queen.verify() WHERE object NOT LIKE 'column %.note'}),
		'["half1", "half2"]|[3]', "$where: so are results, and queen.verify() finds nothing");
}

begin_flows('postgres');
isnt($node->safe_psql('postgres', 'SELECT count(*) FROM queen.job_news'), 0, 'there are unread news');
$node->command_ok([ 'pg_dump', @server, '-Fc', '-f', $dump, 'postgres' ], 'a dump in the middle of flows');
$node->adjust_conf('postgresql.conf', 'queen.databases', undef);
$node->backup('backup');

my $standby = PostgreSQL::Test::Cluster->new('flow_copies_standby');

$standby->init_from_backup($node, 'backup', has_streaming => 1);
$standby->start;

my $listed = $standby->safe_psql('postgres', $steps);

like($listed, qr/^half\|waiting\|needs\|needs\|waiting\|[^|]*\|2\|1\|1\|/m, 'a standby lists steps');
is($listed, $node->safe_psql('postgres', $steps), 'as the primary does');
is($standby->safe_psql('postgres', q{CALL queen.wait_job('half', id('half'), '1 ms')}), 'waiting||', 'and waits for a job');
$standby->promote;
flows_go_on($standby, 'postgres', 'promoted');
$standby->stop;

$node->restart;
flows_go_on($node, 'postgres', 'restarted');

foreach my $option ('-j1', '-j3', '--single-transaction')
{
	$node->safe_psql('postgres', 'CREATE DATABASE restored');
	$node->command_ok([ 'pg_restore', @server, '-e', '-d', 'restored', $option, $dump ], "pg_restore $option");
	flows_go_on($node, 'restored', "restored with $option");
	$node->safe_psql('postgres', 'DROP DATABASE restored');
}

$node->safe_psql('postgres', 'CREATE DATABASE widened');
$node->safe_psql('widened', 'CREATE EXTENSION queen;'
		. join('', map { "ALTER TABLE queen.$_ ADD gone integer, ADD note text; ALTER TABLE queen.$_ DROP gone;" } qw(messages dead_letters)));
begin_flows('widened');
flows_go_on($node, 'widened', "with users' columns");
check_log($_) foreach $node, $standby;

done_testing();
