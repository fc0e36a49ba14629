# An admin reads the statistics of its own tenant and queues, and no others.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(collector));    # the test runs it by hand

my $node = new_node('statistics');
my $sql = sub { return $node->safe_psql('postgres', $_[0], extra_params => [ defined $_[1] ? ('-U', $_[1]) : () ]) };
my %tenants = map { $_ => "00000000-0000-0000-0000-00000000000$_" } qw(a b);

# Each view has a row for each of these queues.
$sql->(qq{
	SET queen.tenant = '$tenants{$_}';
	SELECT queen.create_queue(name, options => '{"max_in_flight": 5}'), queen.push(name, '1') FROM unnest('{same, only_$_}'::text[]) name;
	SELECT queen.nack(lease, delay => '1 h') FROM unnest('{same, only_$_}'::text[]) name, queen.pop(name, 'g')})
  foreach sort keys %tenants;
$sql->(qq{
	SELECT queen.collect();
	CREATE ROLE boss LOGIN;
	ALTER ROLE boss SET queen.tenant = '$tenants{a}';
	CREATE ROLE exporter LOGIN;
	GRANT USAGE ON SCHEMA queen TO exporter});

sub sees
{
	my ($role, $wanted, $what) = @_;
	my @queries = map { "SELECT string_agg(DISTINCT right(tenant::text, 1) || ':' || queue, ' ') FROM queen.pg_stat_queen_$_;" } qw(queues groups blocked limits);

	is($sql->("@queries", $role), join("\n", ($wanted) x 4), $what);
}

my $all = 'a:only_a a:same b:only_b b:same';
$sql->(q{SELECT queen.grant_admin('boss')});
sees('boss', 'a:only_a a:same', 'an admin sees its tenant');
is($sql->(q{SELECT count(DISTINCT tenant) FROM (SELECT (queen.stat_group_states()).*) s}, 'boss'), '1', '... also through the functions');
is($sql->(q{SELECT string_agg(relname, ' ' ORDER BY relname) FROM pg_class WHERE relnamespace = 'queen'::regnamespace AND has_any_column_privilege('boss', oid, 'SELECT')}),
	join(' ', map { "pg_stat_queen_$_" } qw(app_workers blocked consumers groups handlers job_types limits queues)), '... and may read nothing else');

$sql->(q{SELECT queen.revoke_admin('boss'), queen.grant_admin('boss', queue_prefix => 'only'), queen.grant_consumer('boss')});
sees('boss', 'a:only_a', 'a limited admin sees the queues that it manages');
$sql->('GRANT pg_monitor TO boss');
sees('boss', $all, 'pg_monitor shows all tenants to an admin, too');
$sql->(q{REVOKE pg_monitor FROM boss; SELECT queen.revoke_admin('boss', queue_prefix => 'only')});
like(($node->psql('postgres', 'SET ROLE boss; SELECT FROM queen.stat_group_states()'))[2], qr/permission denied for function/, 'a former admin sees nothing');

$sql->(q{
	GRANT EXECUTE ON FUNCTION queen_internal.stat_queue_states, queen.stat_group_states, queen_internal.stat_blocked, queen_internal.stat_limits TO exporter;
	GRANT SELECT ON queen.pg_stat_queen_queues, queen.pg_stat_queen_groups, queen.pg_stat_queen_blocked, queen.pg_stat_queen_limits TO exporter});
sees('exporter', $all, 'a view needs a grant on itself and on its function');
$sql->('SELECT queen.update_grants()');
$sql->(q{SELECT queen.grant_admin('exporter'), queen.revoke_admin('exporter'), queen.grant_admin('exporter')});
sees('exporter', $all, 'a grant by hand shows all tenants, whether the role becomes an admin or ceases to be one');

$sql->(q{
	CREATE ROLE reader LOGIN;
	GRANT USAGE ON SCHEMA queen TO reader;
	GRANT SELECT ON queen.pg_stat_queen_queues, queen.pg_stat_queen_groups TO reader});
foreach my $function (qw(queen_internal.stat_queue_states queen.stat_group_states))
{
	my ($kind) = $function =~ /stat_(\w+)_states/;
	my $read = "SET ROLE reader; SELECT count(*) > 0 FROM queen.pg_stat_queen_${kind}s; RESET ROLE;";
	my (undef, $out, $err) = $node->psql('postgres', "GRANT EXECUTE ON FUNCTION $function TO reader; $read REVOKE EXECUTE ON FUNCTION $function FROM reader; $read");

	like("$out $err", qr/^t .*permission denied for function stat_${kind}_states/, "revoking $function closes its view, also in an open session");
}

check_log($node);
$node->stop;
done_testing;
