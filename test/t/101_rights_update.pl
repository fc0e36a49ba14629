# Rights through an update: grants keep their meaning, roles get the new functions, and nobody else does. The same for a dump of
# an older version.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Catalog;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('update', no_extension => 1);
my $newest = $node->safe_psql('postgres', q{SELECT default_version FROM pg_available_extensions WHERE name = 'queen'});
my $dir = PostgreSQL::Test::Utils::tempdir;
my @server = ('-h', $node->host, '-p', $node->port);
my @roles = qw(old_consumer old_admin old_mixed partial web billing renamed dropped shop);

sub copy
{
	my ($from, $to) = @_;

	$node->safe_psql('postgres', "CREATE DATABASE $to");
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
		FROM queen.list_queues(), } . "unnest(string_to_array('@roles', ' ')) WITH ORDINALITY r (role, n) GROUP BY role, n ORDER BY n") =~ s/\n/ /gr;
}

# Without the functions of queen_roles, whose names are random. Initial rights that are the server's defaults are the same as none.
sub rights_of
{
	my ($database, $extension) = @_;
	my @lines = grep { !/^function: queen_roles/ } split /\n/, catalog_of($node, $database, $extension);

	s/(initial rights )(=\S+ )?founder=\S+$/$1/ foreach @lines;
	return join("\n", @lines, $extension ? () : $node->safe_psql($database, 'SELECT * FROM queen.list_grants()'));
}

$node->safe_psql('postgres', join('', map { "CREATE ROLE $_;" } @roles, 'nobody', 'exporter') . 'CREATE ROLE founder SUPERUSER; CREATE DATABASE app; CREATE DATABASE fresh');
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
$node->safe_psql('app', "SET ROLE founder; CREATE EXTENSION queen VERSION '1.0'; $queues $of_1_0 ALTER EXTENSION queen UPDATE TO '1.1'; $of_1_1");
# what the same calls give in the newest version
$node->safe_psql('fresh', "SET ROLE founder; CREATE EXTENSION queen; $queues $of_1_0 $of_1_1" . q{SELECT queen.change_statistics_right('partial'::regrole, false)});

my $wanted = 'old_consumer:abc old_admin:abc old_mixed:abc partial:abc web:a billing:b renamed:c dropped: shop:c';
is(readable('app'), $wanted, 'the library serves the grants of 1.1');

# ---- a dump of 1.1 ----

copy('app', 'restored');
# as if the roles had other oids here, and the type the same
$node->safe_psql('restored', q{UPDATE queen.queue_grants SET role_id = 'web'::regrole, written_in = 'queen.queue_grant'::regtype});
my $by_name = $wanted =~ s/renamed:c/renamed:/r; # 1.1 has dumped its former name
is(readable('restored'), $by_name, 'the grants in a dump of 1.1 go by name');
$node->safe_psql('restored', 'SELECT queen.update_grants()');
is(readable('restored'), $by_name, '... and stay with update_grants()');
is($node->safe_psql('restored', q{SELECT has_function_privilege('old_consumer', 'queen.requeue'::regproc, 'EXECUTE'), count(*) FROM queen.queue_grants}),
	't|0', '... which gives roles the new functions, and ties the grants to them');

# ---- the update, by another superuser with generous default privileges ----

my $session = background($node, database => 'app');
$session->query_safe(q{SET ROLE web; SELECT queen.peek('a')});
my $defaults = join '', map { "ALTER DEFAULT PRIVILEGES GRANT ALL ON $_ TO nobody, pg_monitor, PUBLIC;" } qw(FUNCTIONS TABLES SEQUENCES TYPES SCHEMAS);
$node->safe_psql('app', "$defaults ALTER EXTENSION queen UPDATE");
is(readable('app'), $wanted, 'grants keep their meaning through the update');
like($session->query(qq{SELECT queen.peek('b');\n\\echo :SQLSTATE}), qr/42501/, '... also in an open session');
$session->quit;
is($node->safe_psql('app', q{
		SELECT string_agg(role || ':' || routine, ' ') FROM (VALUES ('old_consumer', '{consumer}'::text[]), ('old_admin', '{producer, consumer, admin}')) r (role, rights)
		JOIN queen.list_rights() ON right_of = ANY (rights) WHERE NOT has_function_privilege(role, ('queen.' || routine)::regproc, 'EXECUTE')}),
	'', 'roles of 1.0 have all functions of their rights');
is($node->safe_psql('app', q{SET ROLE old_admin; SELECT queen.has_right('declare_handler'), queen.drop_handler('a'), count(*) FROM queen.pg_stat_queen_handlers}),
	'f|f|0', 'an admin may see and drop handlers, but not declare them');
is($node->safe_psql('app', q{SELECT has_function_privilege('partial', 'queen.erase'::regproc, 'EXECUTE')}), 'f', 'what was revoked by hand stays revoked');
is($node->safe_psql($_, 'SET ROLE exporter; SELECT count(scheduled) >= 0 FROM queen.pg_stat_queen_queues'), 't', "$_: a grant by hand for a view of 1.1 works")
  foreach qw(app restored fresh);
is($node->safe_psql('app', q{SET ROLE web; SELECT count(*) FROM queen.list_messages('a')}), '0', 'a limited role has the new functions');
like(($node->psql('app', q{SET ROLE web; SELECT queen.list_messages('b')}))[2], qr/permission denied for queue/, '... for its queues only');
# an admin that lacks a function gets no new ones, so leave it out
$node->safe_psql($_, 'DROP OWNED BY partial') foreach qw(app fresh);
is(compare_catalogs(rights_of('fresh'), rights_of('app')), '', 'all have what the same grants give in a fresh install, and nobody else has anything');

copy('app', 'again');
is($node->safe_psql('again', q{
		SET ROLE old_consumer;
		SELECT queen.release_all('{}');
		SET ROLE shop;
		SELECT count(*) FROM queen.pg_stat_queen_blocked}),
	"0\n0", 'a dump has the rights that the update gave');
is(readable('again'), $wanted =~ s/partial:abc/partial:/r, '... and the grants for single queues');

# ---- grants that later versions have made ----

foreach my $release ([ '1.2', 'dequeue_many' ], [ '1.3', 'worker_take' ])
{
	my ($version, $function) = @$release;

	$node->safe_psql('postgres', 'CREATE DATABASE recent');
	$node->safe_psql('recent', "SET ROLE founder; CREATE EXTENSION queen VERSION '$version'; $queues $of_1_0 $of_1_1");
	is(readable('recent'), $wanted, "the library serves the grants of $version");
	$node->safe_psql('recent', "REVOKE EXECUTE ON FUNCTION queen.$function FROM old_consumer; $defaults ALTER EXTENSION queen UPDATE");
	is(readable('recent'), $wanted, '... and they keep their meaning through the update');
	is($node->safe_psql('recent', qq{SELECT has_function_privilege('old_consumer', 'queen.$function'::regproc, 'EXECUTE')}),
		'f', '... which does not give back a function that was revoked');
	$node->safe_psql('recent', q{DROP OWNED BY partial; SELECT queen.grant_consumer('old_consumer')});
	is(compare_catalogs(rights_of('fresh'), rights_of('recent')), '', '... and ends with the rights of a fresh install');
	$node->safe_psql('postgres', 'DROP DATABASE recent');
}

# ---- queen_cluster ----

SKIP:
{
	skip 'not available: PL/Proxy', 7 unless $node->safe_psql('postgres', q{SELECT count(*) FROM pg_available_extensions WHERE name = 'plproxy'});
	$node->safe_psql('fresh', 'SET ROLE founder; CREATE EXTENSION queen_cluster CASCADE');
	foreach my $version (qw(1.1 1.2 1.3))
	{
		$node->safe_psql('postgres', 'CREATE DATABASE proxy');
		$node->safe_psql('proxy', "SET ROLE founder; CREATE EXTENSION queen VERSION '$version'; CREATE EXTENSION queen_cluster VERSION '$version' CASCADE");
		like(($node->psql('proxy', 'ALTER EXTENSION queen_cluster UPDATE'))[2], qr/needs version \Q$newest\E of queen/, "queen_cluster $version is updated after queen");
		$node->safe_psql('proxy', "$defaults ALTER EXTENSION queen UPDATE; ALTER EXTENSION queen_cluster UPDATE");
		is(compare_catalogs(map { rights_of($_, 'queen_cluster') } 'fresh', 'proxy'), '', 'what is new in it has the owner and the rights of a fresh install');
		$node->safe_psql('postgres', 'DROP DATABASE proxy');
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
