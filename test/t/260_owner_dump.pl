# The owner of a database, who is no superuser, can dump its schema, but no messages.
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

$node->safe_psql('postgres', 'CREATE ROLE app LOGIN; CREATE ROLE shop; CREATE DATABASE fresh OWNER app; CREATE DATABASE updated OWNER app');
my $has_cluster = $node->safe_psql('postgres', "SELECT count(*) FROM pg_available_extensions WHERE name = 'plproxy'");
my @extensions = ('queen', $has_cluster ? 'queen_cluster' : ());

$node->safe_psql($_, 'CREATE SCHEMA queen CREATE SEQUENCE unrelated') foreach qw(fresh updated);
$node->safe_psql('fresh', "CREATE EXTENSION $_ CASCADE") foreach @extensions;
$node->safe_psql('updated', "CREATE EXTENSION $_ VERSION '1.2' CASCADE") foreach @extensions;
$node->safe_psql($_, "SELECT queen.enqueue('q', '1'), queen.grant_producer('shop', queue => 'q')") foreach qw(fresh updated);
$node->safe_psql('updated', "ALTER EXTENSION $_ UPDATE") foreach @extensions;

foreach my $database (qw(fresh updated))
{
	is($node->safe_psql($database, "SELECT has_sequence_privilege('app', 'queen.unrelated', 'SELECT'); DROP SEQUENCE queen.unrelated"),
		'f', "$database: other sequences in the schema stay closed");
	$node->command_like([ @dump, '--schema-only', $database ], qr/\A(?!.*setval).*GRANT USAGE ON SCHEMA queen TO shop/s,
		"$database: the schema is dumped with its grants, and without the values of sequences");
	is($node->safe_psql($database, q{
		SELECT count(*) FROM pg_class WHERE relnamespace::regnamespace::text ~ '^queen' AND relkind = 'r' AND has_any_column_privilege('app', oid, 'SELECT')}),
		0, "$database: the owner can read no table");
}
$node->command_checks_all([ @dump, 'fresh' ], 1, [], [qr/permission denied for table/], 'a full dump fails, rather than omit messages');
$node->command_ok([ @dump, '--exclude-table-data=queen*.*', '-f', $node->basedir . '/dump', 'fresh' ], '… unless they are excluded');
$node->safe_psql('postgres', "CREATE DATABASE restored OWNER app;\n\\c restored\n" . slurp_file($node->basedir . '/dump'));
$node->command_like([ @dump, '--schema-only', 'restored' ], qr/GRANT USAGE ON SCHEMA queen TO shop/, 'that dump can be restored, and dumped again');
like(($node->psql('fresh', "SET ROLE app; SELECT queen.dequeue('q')"))[2], qr/permission denied for function/, 'the owner cannot take messages');
$node->safe_psql('fresh', "SELECT queen.grant_admin('pg_database_owner'); SELECT queen.revoke_admin('pg_database_owner')");
$node->command_like([ @dump, '--schema-only', 'fresh' ], qr/CREATE EXTENSION/, 'revoking its rights does not break the dump');

check_log($node);
done_testing();
