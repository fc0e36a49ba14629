# The owner of a database, who is no superuser, can dump its schema, and its messages after queen.grant_backup().
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('main', no_extension => 1);
my @dump = ('pg_dump', '-U', 'app');

$node->safe_psql('postgres', 'CREATE ROLE app LOGIN; CREATE ROLE shop; CREATE DATABASE fresh OWNER app');
my $has_cluster = $node->safe_psql('postgres', "SELECT count(*) FROM pg_available_extensions WHERE name = 'plproxy'");
my @extensions = ('queen', $has_cluster ? 'queen_cluster' : ());

$node->safe_psql('fresh', 'CREATE SCHEMA queen CREATE SEQUENCE unrelated');
$node->safe_psql('fresh', "CREATE EXTENSION $_ CASCADE") foreach @extensions;
$node->safe_psql('fresh', "SELECT queen.enqueue('q', '1'), queen.grant_producer('shop', queue => 'q')");

is($node->safe_psql('fresh', "SELECT has_sequence_privilege('app', 'queen.unrelated', 'SELECT'); DROP SEQUENCE queen.unrelated"),
	'f', 'other sequences in the schema stay closed');
$node->command_like([ @dump, '--schema-only', 'fresh' ], qr/\A(?!.*setval).*GRANT USAGE ON SCHEMA queen TO shop/s,
	'the schema is dumped with its grants, and without the values of sequences');
is($node->safe_psql('fresh', q{
	SELECT count(*) FROM pg_class WHERE relnamespace::regnamespace::text ~ '^queen' AND relkind = 'r' AND has_any_column_privilege('app', oid, 'SELECT')}),
	0, 'the owner can read no table');
$node->command_checks_all([ @dump, 'fresh' ], 1, [], [qr/permission denied for table/], 'a full dump fails, rather than omit messages');
$node->command_ok([ @dump, '--exclude-table-data=queen*.*', '-f', $node->basedir . '/dump', 'fresh' ], '… unless they are excluded');
$node->safe_psql('postgres', "CREATE DATABASE restored OWNER app;\n\\c restored\n" . slurp_file($node->basedir . '/dump'));
$node->command_like([ @dump, '--schema-only', 'restored' ], qr/GRANT USAGE ON SCHEMA queen TO shop/, 'that dump can be restored, and dumped again');
like(($node->psql('fresh', "SET ROLE app; SELECT queen.dequeue('q')"))[2], qr/permission denied for function/, 'the owner cannot take messages');
$node->safe_psql('fresh', "SELECT queen.grant_admin('pg_database_owner'); SELECT queen.revoke_admin('pg_database_owner')");
$node->command_like([ @dump, '--schema-only', 'fresh' ], qr/CREATE EXTENSION/, 'revoking its rights does not break the dump');

$node->safe_psql('postgres', 'CREATE DATABASE told OWNER app; CREATE DATABASE untold');
is(($node->psql('untold', 'CREATE EXTENSION queen'))[2], '', 'CREATE EXTENSION is silent if the owner can dump');
my ($call) = ($node->psql('told', 'CREATE EXTENSION queen'))[2] =~ /WARNING: +role "app" can no longer dump.*run (SELECT .*)\.$/s;
is($call, q{SELECT queen.grant_backup('app')}, '... and otherwise names the call');
$node->safe_psql('told', "$call; SELECT queen.enqueue('q', '\"dumped\"')");
$node->safe_psql('told', 'CREATE EXTENSION queen_cluster CASCADE') if $has_cluster;
$node->command_like([ @dump, 'told' ], qr/"dumped"/, 'the owner then dumps the messages, also with queen_cluster added later');
$node->run_log([ @dump, '-f', $node->basedir . '/dump', 'told' ]);
$node->safe_psql('postgres', "CREATE DATABASE copy OWNER app;\n\\c copy\n" . slurp_file($node->basedir . '/dump'));
$node->command_like([ @dump, 'copy' ], qr/"dumped"/, '... and so those of a restored copy');
like(($node->psql('told', $_))[2], qr/permission denied/, "it is still denied: $_")
  foreach q{SET ROLE app; SELECT queen.dequeue('q')}, 'SET ROLE app; DELETE FROM queen.messages', q{SET ROLE app; SELECT queen.grant_backup('shop')};

$node->safe_psql('told', q{CREATE ROLE nightly LOGIN; SELECT queen.grant_backup('nightly'), queen.grant_producer('nightly'); SELECT queen.revoke_producer('nightly')});
$node->command_like([ 'pg_dump', '-U', 'nightly', 'told' ], qr/"dumped"/, 'another role dumps too, also after losing its other rights');
$node->safe_psql('told', q{SELECT queen.revoke_backup('nightly'), queen.revoke_backup('app'); DROP ROLE nightly});
SKIP:
{
	skip 'not available: PL/Proxy', 1 unless $has_cluster;
	is($node->safe_psql('told', q{CREATE SERVER queen_cluster FOREIGN DATA WRAPPER plproxy OPTIONS (p0 'dbname=told');
		GRANT USAGE ON FOREIGN SERVER queen_cluster TO shop; GRANT USAGE ON SCHEMA queen_proxy TO shop;
		SELECT queen.revoke_backup('shop') \gset
		SELECT has_schema_privilege('shop', 'queen_proxy', 'USAGE')}), 't', 'a role keeps the schemas that it needs on a proxy');
}
$node->command_fails([ @dump, 'told' ], 'revoke_backup takes it all back');
$node->command_ok([ @dump, '--schema-only', 'told' ], '... but for the schema');

check_log($node);
done_testing();
