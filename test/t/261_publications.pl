# Publications that include queen's tables: warnings, problems, and no change that is silently lost.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('main', streaming => 'logical', no_extension => 1);
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $said = sub { return ($node->psql('postgres', $_[0]))[2] };
my $problems = sub { return $sql->("SET ROLE pg_monitor; SELECT severity, code, message FROM queen.list_problems() WHERE code ~ 'publi'") };
my $slot = "SELECT pg_create_logical_replication_slot('s', 'pgoutput')";
my $changes = sub {
	return $sql->("SELECT chr(get_byte(data, 0)) FROM pg_logical_slot_get_binary_changes('s', NULL, NULL, 'proto_version', '1', 'publication_names', 'p')") =~ tr/IUD//cdr;
};
my $warning = qr/WARNING:  publication "p" includes the tables of queen\b/;
my $job = "SELECT queen.enqueue('q', '1'); SELECT queen.complete(message_id, receipt) FROM queen.dequeue('q')";

is($said->("CREATE PUBLICATION p FOR ALL TABLES; $slot"), '', 'a database without the extension gets no warning');
like($said->('CREATE EXTENSION queen'), $warning, 'CREATE EXTENSION warns');
SKIP:
{
	skip 'not available: PL/Proxy', 1 unless $sql->("SELECT count(*) FROM pg_available_extensions WHERE name = 'plproxy'");
	like($said->('CREATE EXTENSION queen_cluster CASCADE'), qr/WARNING:  publication "p" includes the tables of queen_cluster/, 'so does queen_cluster');
}
is($changes->(), '', 'the installation publishes no row');
is($sql->("SELECT count(*) FROM pg_class WHERE relnamespace = 'queen'::regnamespace AND relkind = 'r' AND relreplident <> 'f' AND pg_get_replica_identity_index(oid) IS NULL"),
	0, 'every table has a replica identity');
is($problems->(), 'warning|published_tables|Publication "p" includes the tables of queen', 'a problem names the publication');
$sql->("SELECT pg_drop_replication_slot('s')");
like($problems->(), qr/^notice\|published_tables/, 'it is a notice while no subscriber is away');
like($said->('DROP PUBLICATION p; CREATE PUBLICATION p FOR ALL TABLES'), $warning, 'a later publication warns');
is($said->('DROP PUBLICATION p; CREATE PUBLICATION p FOR TABLES IN SCHEMA public, TABLE queen.dead_letters') . $problems->(), '', 'not one that names its tables');
like($said->('ALTER PUBLICATION p SET TABLES IN SCHEMA queen'), $warning, 'but one of the schema does');

foreach my $limit ('(priority)', 'WHERE (priority = 2)')
{
	like($said->("ALTER PUBLICATION p SET TABLE queen.messages $limit"), qr/WARNING:  publication "p" can lose updates and deletes of table queen.messages/,
		"$limit: a publication that would lose changes warns");
	like($problems->(), qr/^critical\|filtered_publication\|Publication "p"/, '… is a problem');
	is($said->($job), '', '… and the queues go on');
}
$said->("ALTER PUBLICATION p SET (publish = 'insert, delete')");
like($problems->(), qr/filtered_publication/, 'a filter on deletes alone is a problem, too');
is($said->("ALTER PUBLICATION p SET (publish = 'insert'); $job") . $problems->(), '', 'inserts may be filtered');
$sql->("ALTER TABLE queen.messages REPLICA IDENTITY FULL; ALTER PUBLICATION p SET (publish = 'insert, update, delete'); $slot; $job");
is($changes->() . $problems->(), 'IUD', 'with a full replica identity, all changes are published');

check_log($node);
done_testing();
