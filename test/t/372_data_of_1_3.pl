# After an update from 1.2 or 1.3, replays know the copies of retried events, and a database's owner can dump as in a new installation.
# tier: long
# releases: 1.2 1.3
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use OldRelease;
use Queen;
use Replays;
use Test::More;

need_releases(qw(1.2 1.3));

my $node = new_old_node('main', '1.2', no_extension => 1);
my @dump = ('pg_dump', '-U', 'app');
my @extensions = ('queen', $node->safe_psql('postgres', "SELECT count(*) FROM pg_available_extensions WHERE name = 'plproxy'") ? 'queen_cluster' : ());

$node->safe_psql('postgres', 'CREATE ROLE app LOGIN; CREATE ROLE shop; CREATE DATABASE owned OWNER app; CREATE DATABASE granted OWNER app');
$node->safe_psql('owned', 'CREATE SCHEMA queen CREATE SEQUENCE unrelated');
$node->safe_psql('owned', "CREATE EXTENSION $_ VERSION '1.2' CASCADE") foreach @extensions;
$node->safe_psql('owned', "SELECT queen.enqueue('q', '1'), queen.grant_producer('shop', queue => 'q')");

restart_on($node, '1.3');
$node->safe_psql($_, q{CREATE EXTENSION queen VERSION '1.3'}) foreach qw(postgres granted);
$node->safe_psql('granted', 'GRANT SELECT ON ALL TABLES IN SCHEMA queen TO app');
use_database($node, 'postgres');
sales('a');
sql(q{SELECT queen.retry_dead('a', before => 'infinity')});
is(drain('a', failing => 100), '100', 'the copy of an event dies in version 1.3');

restart_on($node, 'today');
$node->safe_psql($_, 'ALTER EXTENSION queen UPDATE') foreach qw(postgres granted);
$node->safe_psql('owned', "ALTER EXTENSION $_ UPDATE") foreach @extensions;

sql(q{SELECT queen.seek('a', 'g', 0)});
is(drain('a') . '|' . letters('a'), '1 100 2|', 'after the update, a replay leaves out that copy and ends its dead letter');

is($node->safe_psql('owned', "SELECT has_sequence_privilege('app', 'queen.unrelated', 'SELECT'); DROP SEQUENCE queen.unrelated"),
	'f', 'other sequences in the schema stay closed');
$node->command_like([ @dump, '--schema-only', 'owned' ], qr/\A(?!.*setval).*GRANT USAGE ON SCHEMA queen TO shop/s,
	'the schema is dumped with its grants, and without the values of sequences');
is($node->safe_psql('owned', q{
	SELECT count(*) FROM pg_class WHERE relnamespace::regnamespace::text ~ '^queen' AND relkind = 'r' AND has_any_column_privilege('app', oid, 'SELECT')}),
	0, 'the owner can read no table');
$node->command_ok([ @dump, 'granted' ], 'a role that could dump before an update still can');

check_log($node);
$node->stop;
done_testing();
