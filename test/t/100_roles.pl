# Grants for single queues follow their role as the server's own do: into a server with other oids, and through RENAME, DROP OWNED,
# REASSIGN OWNED and a new owner of the database.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my ($old, $new) = map { new_node($_, no_extension => 1) } qw(old new);
my $dir = PostgreSQL::Test::Utils::tempdir;
my $odd = qq{o'dd "\$\$\\ --};

# The queues that each of the roles may read.
sub readable
{
	my ($node, $database, @roles) = @_;

	return $node->safe_psql($database, q{
		CREATE FUNCTION pg_temp.may_read(role text, queue text) RETURNS boolean LANGUAGE plpgsql SET role = 'none' AS $$
		BEGIN
			PERFORM set_config('role', role, true);
			PERFORM FROM queen.peek(queue);
			RETURN true;
		EXCEPTION WHEN insufficient_privilege THEN
			RETURN false;
		END $$;
		SELECT role || ':' || coalesce(string_agg(left(queue, 6), ',' ORDER BY queue) FILTER (WHERE pg_temp.may_read(role, queue)), '')
		FROM queen.describe_queues(), } . "unnest(string_to_array('@roles', ' ')) WITH ORDINALITY r (role, n) GROUP BY role, n ORDER BY n") =~ s/\n/ /gr;
}

sub grants
{
	my ($node, $database) = @_;
	return $node->safe_psql($database, 'SELECT * FROM queen.list_grants()');
}

# Dump database app of the old server, and restore it into a new database there. Returns what pg_restore said.
sub copy
{
	my ($copy, $prepare, $dump_options, @restore_options) = @_;
	my @server = ('-h', $old->host, '-p', $old->port);

	$old->safe_psql('postgres', "CREATE DATABASE $copy");
	$old->safe_psql($copy, $prepare) if $prepare;
	system_or_bail('pg_dump', @server, '-Fc', '-f', "$dir/$copy", @$dump_options, 'app');
	return (run_command([ 'pg_restore', @server, '-d', $copy, @restore_options, "$dir/$copy" ]))[1];
}

# ---- pg_dumpall creates roles in the order of their names, so these two get each other's oids ----

$old->safe_psql('postgres', 'CREATE ROLE web; CREATE ROLE billing; CREATE DATABASE app');
$old->safe_psql('app', qq{
	CREATE EXTENSION queen;
	SELECT queen.create_queue(name) FROM unnest(ARRAY['cards', 'clicks', 'news', \$q\$$odd\$q\$]) name;
	SELECT queen.grant_consumer('web', queue => 'clicks'), queen.grant_consumer('billing', queue => 'cards')});

sub dump_all
{
	system_or_bail('pg_dumpall', '-h', $old->host, '-p', $old->port, '-f', "$dir/all");
	$new->psql('postgres', slurp_file("$dir/all"), on_error_stop => 0);
}

dump_all();
my $oid_of = q{SELECT '%s'::regrole::oid};
is($new->safe_psql('app', sprintf($oid_of, 'billing')), $old->safe_psql('app', sprintf($oid_of, 'web')), 'a role has got the oid of another');
is(readable($new, 'app', qw(web billing)), 'web:clicks billing:cards', 'each role keeps its own queue');

# ---- a rename, after which another role takes the name ----

$old->safe_psql('app', qq{
	CREATE ROLE spare;
	SELECT queen.grant_consumer('spare', queue => 'news'), queen.grant_consumer('spare', queue => \$q\$$odd\$q\$);
	ALTER ROLE billing RENAME TO zbilling;
	ALTER ROLE spare RENAME TO billing});
my @roles = qw(web billing zbilling);
my $wanted = 'web:clicks billing:news,o\'dd " zbilling:cards';
my $grants = grants($old, 'app');
is(readable($old, 'app', @roles), $wanted, 'grants follow a rename');
$new->safe_psql('postgres', 'DROP DATABASE app WITH (FORCE); DROP ROLE web, billing');
dump_all();
is(readable($new, 'app', @roles), $wanted, '... also through a dump');
is(grants($new, 'app'), $grants, '... and are listed as before');
$new->safe_psql('app', 'ALTER ROLE web RENAME TO site');
is(readable($new, 'app', 'site'), 'site:clicks', '... and after the restore');

# ---- other ways to restore ----

$old->safe_psql('postgres', 'CREATE ROLE second SUPERUSER LOGIN');
is(copy('no_owner', 'ALTER DEFAULT PRIVILEGES FOR ROLE second GRANT EXECUTE ON FUNCTIONS TO web', [], '--no-owner', '-U', 'second', '-j2'), '',
	'a restore by another superuser, with --no-owner and default privileges');
is(readable($old, 'no_owner', @roles), $wanted, '... gives no role more or less');
$old->command_ok([ 'pg_restore', '-h', $old->host, '-p', $old->port, '-d', 'no_owner', '--clean', '--if-exists', '-1', "$dir/no_owner" ], 'a restore with --clean');
is(grants($old, 'no_owner'), $grants, '... has the same grants');

is(copy('bare', '', ['--schema-only'], '-U', 'second'), '', 'a dump of the schema alone');
is(grants($old, 'bare'), $grants, '... has the grants');
$old->safe_psql('bare', q{ALTER SCHEMA queen OWNER TO second; ALTER ROLE second NOSUPERUSER; SET ROLE second; SELECT queen.revoke_consumer('web', 'clicks'), queen.grant_producer('billing', 'x')});
like(grants($old, 'bare'), qr/^billing\|producer\|x\|\|\nzbilling[^\n]*\z/m, '... which the new owner can change without being a superuser');
$old->safe_psql('bare', 'CREATE ROLE third SUPERUSER; REASSIGN OWNED BY second TO third');
like(grants($old, 'bare'), qr/^billing\|producer\|x\|\|$/m, '... and which outlast that owner');

copy('no_acl', '', ['--no-acl']);
$old->safe_psql('no_acl', q{SELECT queen.grant_consumer('web', queue => 'news')});
is(readable($old, 'no_acl', @roles), 'web:news billing: zbilling:', 'a dump without privileges has no grants, and a new one revives none');

copy('no_lists', '', [ '-N', 'queen_roles' ]);
is(readable($old, 'no_lists', @roles), 'web: billing: zbilling:', 'a dump without the schema queen_roles leaves limited roles no queue');

# ---- DROP OWNED, REASSIGN OWNED, DROP ROLE ----

$old->safe_psql('app', 'REASSIGN OWNED BY zbilling TO web; GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA queen, queen_roles TO web');
is(readable($old, 'app', @roles), $wanted, 'neither REASSIGN OWNED nor a grant on all functions gives a role the queues of another');
$old->safe_psql('app', 'DROP OWNED BY web, zbilling');
unlike(grants($old, 'app'), qr/web|zbilling/, 'DROP OWNED revokes grants');
$old->safe_psql('app', q{SELECT queen.grant_consumer('zbilling', queue => 'news')});
is(readable($old, 'app', 'zbilling'), 'zbilling:news', '... and the next grant does not revive them');
is($old->safe_psql('app', q{SELECT count(*) FROM pg_proc WHERE pronamespace = to_regnamespace('queen_roles')}), '2', '... but removes their remains');
$old->safe_psql('app', q{DROP OWNED BY zbilling; GRANT USAGE ON SCHEMA queen TO zbilling; GRANT EXECUTE ON FUNCTION queen.peek TO zbilling});
like(readable($old, 'app', 'zbilling'), qr/cards,clicks,news/, '... nor do they limit a later grant by hand');
is($new->psql('app', 'DROP ROLE site'), 3, 'a role with grants cannot be dropped');
is($new->psql('app', q{SELECT queen.revoke_consumer('site', queue => 'clicks'); DROP ROLE site}), 0, '... until they are revoked');

# ---- an open session sees changes of membership and ownership ----

$old->safe_psql('app', q{
	CREATE ROLE keeper;
	SELECT queen.grant_consumer('keeper', queue => 'news'), queen.grant_consumer('pg_database_owner', queue => 'cards');
	ALTER DATABASE app OWNER TO keeper});
my $session = background($old, database => 'app');
my $state_of = sub {
	my $state = $session->query("SELECT count(*) FROM queen.peek('$_[0]') \\gset\n\\echo :SQLSTATE");
	$session->{stderr} = '';
	return $state;
};
$session->query_safe('SET ROLE keeper');
is($state_of->('cards'), '00000', 'the owner of the database has the grants of pg_database_owner');
$old->safe_psql('postgres', 'ALTER DATABASE app OWNER TO third');
is($state_of->('cards'), '42501', '... until it has another owner');

# The server checks EXECUTE once for a statement. Locking a table makes it read invalidations.
my $gate = background($old, database => 'app');
$gate->query_safe('SELECT pg_advisory_lock(1)');
$session->query_until(qr/sent/, "\\echo sent\n" . q{
	SELECT count(*) FROM (SELECT queen.peek(CASE WHEN n = 2 AND pg_advisory_xact_lock(n - 1) IS NOT NULL AND pg_relation_size('pg_description') > 0
		THEN 'clicks' ELSE 'news' END) FROM generate_series(1, 2) n) s \gset} . "\n");
wait_for_sql($old, q{SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'advisory'}, 'the statement to wait');
$old->safe_psql('app', q{SELECT queen.revoke_admin(role) FROM queen.list_grants()});
$gate->query_safe('SELECT pg_advisory_unlock(1)');
is($session->query('\echo :SQLSTATE'), '42501', 'a running statement does not outlive the limits of its role');
$session->{stderr} = '';

# ---- a change of rights under an old snapshot ----

$old->safe_psql('app', q{SELECT queen.grant_consumer('web', queue => name) FROM unnest('{cards, clicks}'::text[]) name});
$session->query_safe('RESET ROLE; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
$old->safe_psql('app', q{SELECT queen.revoke_consumer('web', queue => 'cards')});
is($session->query(qq{SELECT queen.grant_consumer('web', queue => 'news') \\gset\n\\echo :SQLSTATE}), '40001', 'it fails rather than undo a revoke');
$session->{stderr} = '';
$session->query_safe(q{ROLLBACK; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT queen.grant_consumer('web', 'news'), queen.grant_consumer('web', 'news'); COMMIT});
is(readable($old, 'app', 'web'), 'web:clicks,news', '... and works when it is repeated');
$_->quit foreach $session, $gate;

is($old->safe_psql('app', q{DROP EXTENSION queen; SELECT count(*) FROM pg_namespace WHERE nspname = 'queen_roles'}), '0', 'DROP EXTENSION takes the grants along');

$old->safe_psql('app', 'CREATE SCHEMA queen_roles AUTHORIZATION web; CREATE TABLE queen_roles.mine ()');
like(($old->psql('app', 'CREATE EXTENSION queen'))[2], qr/cannot drop schema queen_roles/, 'a schema of that name with contents is left alone');
is( $old->safe_psql(
		'app', q{DROP TABLE queen_roles.mine; CREATE EXTENSION queen; SELECT has_schema_privilege('web', 'queen_roles', 'CREATE')}),
	'f',
	'an empty one, as from the schema.rb of Rails, is replaced');

check_log($_) foreach $old, $new;
$_->stop foreach $old, $new;
done_testing;
