# Deleting messages from a proxy's outbox is logged.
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

plan skip_all => 'not available: PL/Proxy' unless $node->safe_psql('postgres', "SELECT count(*) FROM pg_available_extensions WHERE name = 'plproxy'");
$node->safe_psql('postgres', q{
	CREATE EXTENSION queen_cluster CASCADE;
	CREATE ROLE ops SUPERUSER;
	SELECT queen_cluster.push_outbox('q', '"private"') FROM generate_series(1, 3);
	SET ROLE ops;
	SELECT queen_cluster.discard_outbox('q', '{1}'), queen_cluster.discard_outbox('q', '{}');
	SELECT queen_proxy.erase_outbox('q', NULL, NULL, '"private"', NULL, NULL, NULL)});

my $log = slurp_file($node->logfile);
is(join(' ', $log =~ /role "ops" deleted messages from the outbox of queue "q".*, count (\d+)/g), '1 2', 'discarding and erasing are logged');
unlike($log, qr/private/, 'without the criteria');
is($node->safe_psql('postgres', "SELECT has_function_privilege('public', 'queen_proxy.audit_outbox(text, bigint)', 'EXECUTE')"), 'f', 'others cannot write such lines');

check_log($node);
done_testing();
