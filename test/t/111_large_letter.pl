# A dead letter that cannot take the header of a retried event stays, and the others are retried. Needs about 1 GB of memory.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use Queen;
use Test::More;

my $node = new_node('large_letter');

# the first letter grows by SQL to what a push accepts, which saves the time to pass it through the queue
$node->safe_psql('postgres', q{
	SELECT queen.push_batch('log', '[1, 2, 3]');
	DO $$ BEGIN FOR n IN 1 .. 3 LOOP PERFORM queen.nack(lease, dead => true) FROM queen.pop('log'); END LOOP; END $$;
	UPDATE queen.dead_letters SET message = to_jsonb(repeat(repeat('x', 1024), 256 * 1024 - 1) || repeat('x', 1000)) WHERE dead_id = 1});
my (undef, $counts, $warnings) = $node->psql('postgres', q{SELECT queen.retry_dead('log', before => 'infinity', max_rows => 1) FROM generate_series(1, 3)});
is($counts, "1\n1\n0", 'it does not use up max_rows');
like($warnings, qr/WARNING:  dead letter 1 is too large to be redriven/, 'it is named');
is($node->safe_psql('postgres', q{SELECT message FROM queen.pop('log', max_messages => 3); SELECT dead_id FROM queen.dead_letters}), "2\n3\n1",
	'the others are back, and it is kept');

$node->stop;
done_testing();
