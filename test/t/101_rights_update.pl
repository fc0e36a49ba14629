# Rights through an update: grants keep their meaning, roles get the new functions, and nobody else does. The same for a dump of
# an older version.
# tier: long
# releases: 1.0 1.1 1.2 1.3 1.4
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Catalog;
use OldRelease;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

need_releases(qw(1.0 1.1 1.2 1.3 1.4));

my $node = new_old_node('update', '1.0', no_extension => 1);
my $newest = $node->safe_psql('postgres', q{SELECT default_version FROM pg_available_extensions WHERE name = 'queen'});
my $dir = PostgreSQL::Test::Utils::tempdir;
my @server = ('-h', $node->host, '-p', $node->port);
my @roles = qw(old_consumer old_admin old_mixed partial web billing renamed dropped shop);

sub copy
{
	my ($from, $to) = @_;

	$node->safe_psql('postgres', qq{CREATE DATABASE "$to"});
	system_or_bail('pg_dump', @server, '-Fc', '-f', "$dir/$to", $from);
	system_or_bail('pg_restore', @server, '-d', $to, '--exit-on-error', "$dir/$to");
}

# The queues that each role may read.
sub readable
{
	my ($database) = @_;

	return $node->safe_psql($database, q{
		CREATE FUNCTION pg_temp.may_read(role text, queue text) RETURNS boolean LANGUAGE plpgsql SET role = 'none' AS $$
		BEGIN
			PERFORM set_config('role', role, true);
			PERFORM FROM queen.peek(queue);
			RETURN true;
		EXCEPTION WHEN insufficient_privilege THEN
			RETURN false;
		END $$;
		SELECT role || ':' || coalesce(string_agg(queue, '' ORDER BY queue) FILTER (WHERE pg_temp.may_read(role, queue)), '')
		FROM queen.describe_queues(), } . "unnest(string_to_array('@roles', ' ')) WITH ORDINALITY r (role, n) GROUP BY role, n ORDER BY n") =~ s/\n/ /gr;
}

# Without the functions of queen_roles, whose names are random. Initial rights that are the server's defaults are the same as none.
sub rights_of
{
	my ($database, $extension) = @_;
	my @lines = grep { !/^function: queen_roles/ } split /\n/, catalog_of($node, $database, $extension);

	s/(initial rights )(=\S+ )?founder=\S+$/$1/ foreach @lines;
	return join("\n", @lines, $extension ? () : $node->safe_psql($database, 'SELECT * FROM queen.list_grants()'));
}

$node->safe_psql('postgres', join('', map { "CREATE ROLE $_;" } @roles, 'nobody', 'exporter') . 'CREATE ROLE founder SUPERUSER; CREATE DATABASE fresh');
my $has_plproxy = $node->safe_psql('postgres', q{SELECT count(*) FROM pg_available_extensions WHERE name = 'plproxy'});
my $queues = q{SELECT queen.create_queue(name) FROM unnest('{a, b, c}'::text[]) name;};
my $of_1_0 = q{SELECT queen.grant_consumer('old_consumer'), queen.grant_admin('old_admin'), queen.grant_consumer('old_mixed');};
my $of_1_1 = q{
	SELECT queen.grant_producer('old_mixed', queue => 'a'), queen.grant_admin('partial'), queen.grant_admin('shop', queue_prefix => 'c');
	REVOKE EXECUTE ON PROCEDURE queen.erase FROM partial;
	SELECT queen.grant_consumer('web', queue => 'a'), queen.grant_consumer('billing', 'b', 'g'), queen.grant_consumer('dropped', queue => 'a');
	ALTER ROLE renamed RENAME TO former;
	SELECT queen.grant_consumer('former', queue => 'c');
	ALTER ROLE former RENAME TO renamed;
	DROP OWNED BY dropped;
	GRANT SELECT ON queen.pg_stat_queen_queues TO exporter;
	GRANT USAGE ON SCHEMA queen TO exporter;
	GRANT EXECUTE ON FUNCTION queen.stat_queues TO exporter;};
my $wanted = 'old_consumer:abc old_admin:abc old_mixed:abc partial:abc web:a billing:b renamed:c dropped: shop:c';
my %revoked = ('1.2' => 'dequeue_many', '1.3' => 'worker_take', '1.4' => 'load_steps');

sub create
{
	$node->safe_psql('postgres', qq{CREATE DATABASE "$_[0]"});
	$node->safe_psql($_[0], "SET ROLE founder; $_[1]");
}

# ---- each release makes the same grants; those in database 1.1 began under 1.0 ----

create('1.1', "CREATE EXTENSION queen VERSION '1.0'; $queues $of_1_0");
create('by hand', q{
	CREATE EXTENSION queen VERSION '1.0';
	GRANT USAGE ON SCHEMA queen TO web;
	GRANT EXECUTE ON FUNCTION queen.subscribe TO web WITH GRANT OPTION;
	GRANT EXECUTE ON FUNCTION queen.redrive TO web});
restart_on($node, '1.1');
$node->safe_psql('1.1', "SET ROLE founder; ALTER EXTENSION queen UPDATE TO '1.1'; $of_1_1");
foreach my $version ('1.1', sort keys %revoked)
{
	if ($revoked{$version})
	{
		restart_on($node, $version);
		create($version, "CREATE EXTENSION queen VERSION '$version'; $queues $of_1_0 $of_1_1 REVOKE EXECUTE ON FUNCTION queen.$revoked{$version} FROM old_consumer");
	}
	create("proxy $version", "CREATE EXTENSION queen VERSION '$version'; CREATE EXTENSION queen_cluster VERSION '$version' CASCADE") if $has_plproxy;
}
restart_on($node, 'today');
$node->safe_psql('fresh', "SET ROLE founder; CREATE EXTENSION queen; GRANT USAGE ON SCHEMA queen_internal TO exporter; $queues $of_1_0"
		. $of_1_1 =~ s/queen\.stat_queues/queen_internal.stat_queue_states/r);

# ---- before the update ----

is(readable('1.4'), $wanted, 'the library serves the grants of 1.4');
like(($node->psql('1.4', "SET ROLE web; SELECT queen.$_()"))[2], qr/permission denied/, "and keeps $_() closed, which PUBLIC may call there")
  foreach qw(stat_queue_states stat_group_states);
is($node->safe_psql('1.4', q{
	BEGIN;
	DO $$ BEGIN PERFORM queen.grant_reader('nobody', queue => 'a'); END $$;
	SET LOCAL ROLE nobody;
	SELECT queen.has_right('stat_queue_states', 'a'), queen.has_right('stat_queue_states', 'b');
	ROLLBACK}), 't|f', 'a reader of one queue keeps its statistics');

# ---- dumps, which name the functions of their versions ----

my $exporter_reads = 'SET ROLE exporter; SELECT count(scheduled) >= 0 FROM queen.pg_stat_queen_queues';
foreach my $version ('1.1', sort keys %revoked)
{
	my $copy = "restored $version";
	my $by_name = $version eq '1.1' ? $wanted =~ s/renamed:c/renamed:/r : $wanted;    # 1.1 has dumped its former name

	copy($version, $copy);
	# as if the roles had other oids here, and the type the same
	$node->safe_psql($copy, q{UPDATE queen.queue_grants SET role_id = 'web'::regrole, written_in = 'queen.queue_grant'::regtype});
	is(readable($copy), $by_name, "a dump of $version has its grants");
	is($node->safe_psql($copy, $exporter_reads), 't', '... also one by hand for a view');
	$node->safe_psql($copy, 'SELECT queen.update_grants()');
	is(readable($copy), $by_name, '... and they stay with update_grants()');
	is($node->safe_psql($copy, q{
			SELECT has_function_privilege('old_admin', 'queen.retry_dead'::regproc, 'EXECUTE'), has_function_privilege('nobody', 'queen.stat_group_states'::regproc, 'EXECUTE'), count(*)
			FROM queen.queue_grants}),
		't|f|0', '... which gives roles the new functions, and ties the grants to them');
}
like(($node->psql('fresh', 'GRANT EXECUTE ON FUNCTION queen.acknowledge(uuid, uuid) TO web'))[2], qr/does not exist/, 'outside a restore, an older name is an error');

# ---- the update, by another superuser with generous default privileges ----

my $defaults = join '', map { "ALTER DEFAULT PRIVILEGES GRANT ALL ON $_ TO nobody, pg_monitor, PUBLIC;" } qw(FUNCTIONS TABLES SEQUENCES TYPES SCHEMAS);
my $session = background($node, database => '1.4');
$session->query_safe(q{SET ROLE web; SELECT queen.peek('a')});
# an admin that lacks a function gets no new ones, so the comparison leaves it out
$node->safe_psql('fresh', 'DROP OWNED BY partial');
foreach my $version ('1.1', sort keys %revoked)
{
	my $sql = sub { $node->safe_psql($version, $_[0]) };

	$sql->("$defaults ALTER EXTENSION queen UPDATE");
	is(readable($version), $wanted, "the grants of $version keep their meaning through the update");
	is($sql->(q{SELECT has_function_privilege('partial', 'queen.erase'::regproc, 'EXECUTE')}), 'f', '... and what was revoked by hand stays revoked');
	if ($revoked{$version})
	{
		is($sql->(qq{SELECT has_function_privilege('old_consumer', 'queen.$revoked{$version}'::regproc, 'EXECUTE')}), 'f', '... also of the last functions');
		$sql->(q{SELECT queen.grant_consumer('old_consumer')});
	}
	is($sql->($exporter_reads), 't', '... and a grant by hand for a view works');
	$sql->('DROP OWNED BY partial');
	is(compare_catalogs(rights_of('fresh'), rights_of($version)), '', '... and all have what the same grants give in a new installation, and nobody else has anything');
}
like($session->query(qq{SELECT queen.peek('b');\n\\echo :SQLSTATE}), qr/42501/, 'an open session keeps its limits');
$session->quit;
is($node->safe_psql('1.1', q{SET ROLE old_admin; SELECT queen.has_right('declare_handler'), queen.drop_handler('a'), count(*) FROM queen.pg_stat_queen_handlers}),
	'f|f|0', 'an admin may see and drop handlers, but not declare them');
is($node->safe_psql('1.1', q{SET ROLE web; SELECT count(*) FROM queen.list_messages('a')}), '0', 'a limited role has the new functions');
like(($node->psql('1.1', q{SET ROLE web; SELECT queen.list_messages('b')}))[2], qr/permission denied for queue/, '... for its queues only');

like(($node->psql('by hand', 'ALTER EXTENSION queen UPDATE'))[2], qr/WARNING:  role web was granted queen\.redrive, .* may not call its successor queen\.retry_dead/,
	'the update reports a grant by hand on an older name');
is($node->safe_psql('by hand', q{SELECT has_function_privilege('web', 'queen.subscribe'::regproc, 'EXECUTE WITH GRANT OPTION')}), 't', 'one on a function with new arguments goes over');

copy('1.1', 'again');
is($node->safe_psql('again', q{
		SET ROLE old_consumer;
		SELECT queen.release_all('{}');
		SET ROLE shop;
		SELECT count(*) FROM queen.pg_stat_queen_blocked}),
	"0\n0", 'a dump has the rights that the update gave');
is(readable('again'), $wanted =~ s/partial:abc/partial:/r, '... and the grants for single queues');

# ---- queen_cluster ----

SKIP:
{
	skip 'not available: PL/Proxy', 9 unless $has_plproxy;
	$node->safe_psql('fresh', 'SET ROLE founder; CREATE EXTENSION queen_cluster CASCADE');
	foreach my $version ('1.1', sort keys %revoked)
	{
		like(($node->psql("proxy $version", 'ALTER EXTENSION queen_cluster UPDATE'))[2], qr/needs version \Q$newest\E of queen/, "queen_cluster $version is updated after queen");
		$node->safe_psql("proxy $version", "$defaults ALTER EXTENSION queen UPDATE; ALTER EXTENSION queen_cluster UPDATE");
		is(compare_catalogs(map { rights_of($_, 'queen_cluster') } 'fresh', "proxy $version"), '', 'what is new in it has the owner and the rights of a new installation');
	}
	is($node->safe_psql('again', q{
			ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;
			CREATE EXTENSION queen_cluster CASCADE;
			SELECT has_function_privilege('web', name::regproc, 'EXECUTE') FROM unnest('{queen_cluster.push, queen_cluster.add_node}'::text[]) name}),
		"t\nf", 'default privileges do not close its functions');
}

check_log($node);
$node->stop;
done_testing;
