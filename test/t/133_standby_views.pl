# What the views show on a standby, as the manual says.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(collector));    # the test runs it by hand

my $primary = new_node('primary', streaming => 1, settings => "queen.collect_interval = 1\n");
$primary->safe_psql('postgres', q{
	SELECT queen.push_batch('log', '[1, 2]'), queen.create_queue('work', 'work', '{"max_in_flight": 5}');
	SELECT queen.enqueue('work', '1');
	SELECT queen.nack(lease, delay => '1 h') FROM queen.pop('log')});
$primary->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($primary, 'base', has_streaming => 1);
$standby->start;
my $sql = sub { return $standby->safe_psql('postgres', $_[0]) };

my @views = split /\n/, $sql->(q{SELECT substr(viewname, 15) FROM pg_views WHERE viewname LIKE 'pg\_stat\_queen\_%' ORDER BY 1});
is( join(' ', grep { $sql->("SELECT count(*) = 0 FROM queen.pg_stat_queen_$_") eq 't' } @views),
	'app_workers consumers groups handlers hotlist job_types queues tenants timers', 'the views of what is in memory are empty');
is($sql->(q{SELECT state FROM queen.status() WHERE item = 'state'}), 'standby', 'status says why');
$sql->('SELECT queen.collect()');
is( $sql->(q{SELECT sum(ready + blocked + in_flight), sum(added), (SELECT count(*) FROM queen.pg_stat_queen_groups) FROM queen.pg_stat_queen_queues}),
	'3|0|1', 'queen.collect() fills in the backlogs, but not the counters');

my ($share) = run_command([ 'pg_config', '--sharedir' ]);
my ($query) = slurp_file("$share/extension/queen_exporter.yaml") =~ /^queen_collector:\n  query: \|\n(.*?)  metrics:/ms;
is($sql->("SELECT standby FROM ($query) q"), '1', 'the exporter tells the alerts that it is a standby');
$standby->promote;
is($sql->("SELECT standby FROM ($query) q"), '0', '… until it is promoted');

check_log($standby);
$_->stop foreach $primary, $standby;
done_testing;
