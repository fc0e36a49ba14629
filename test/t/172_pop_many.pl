# queen.pop_many after pushes and deliveries that fail. Needs about 1 GB of memory.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use Queen;
use Test::More;

my $node = new_node('pop_many');
$node->append_conf('postgresql.conf', 'max_prepared_transactions = 1');
$node->restart;
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $take = sub { return $sql->("SELECT first_offset, messages, attempt FROM queen.pop_many('$_[0]', auto_ack => true)") };

# A push that rolls back leaves a gap if a later one has taken the next offset.
$sql->(q{SELECT queen.push_many('gap', '{0}')});
$sql->(q{BEGIN; SELECT queen.push_many('gap', '{1}'); PREPARE TRANSACTION 'late'});
$sql->(q{SELECT queen.push_many('gap', '{2, 3}'); ROLLBACK PREPARED 'late'});
is(join(' ', map { $take->('gap') } 1 .. 3), '0|{0}|1 2|{2,3}|1 ', 'a lease ends before a gap between segments');

$sql->(q{SELECT queen.create_queue('q', options => '{"retry_delay": 0, "max_deliveries": 2}'), queen.push_many('q', '{0, 1}')});
$sql->(q{BEGIN; SELECT FROM queen.pop_many('q'); ROLLBACK});
is(join(' ', map { $take->('q') } 1 .. 2), '0|{0}|2 1|{1}|2', 'a delivery that rolls back counts for all its messages');

# 100 kB of jsonb, and more than 1 GB as text. A push refuses that, so it gets in as a dead letter of an older version would.
$sql->(q{SELECT queen.create_queue('huge', options => '{"retry_delay": 0, "max_deliveries": 1}'),
	queen.push_many('huge', '{-1, 0}');
	SELECT queen.nack(lease, dead => true) FROM queen.pop('huge');
	UPDATE queen.dead_letters SET message = ('[1' || repeat(', 1e131071', 8200) || ']')::jsonb WHERE queue = 'huge';
	SELECT queen.retry_dead('huge', before => 'infinity', out_of_order => true); SELECT queen.push('huge', '2')});
is($take->('huge'), '1|{0}|1', 'a message that cannot be printed does not fail those before it');
like(($node->psql('postgres', q{SELECT FROM queen.pop_many('huge')}))[2], qr/too large to be printed/, 'its own delivery fails');
is($take->('huge') . $sql->(q{SELECT msg_offset FROM queen.search_dead('huge')}), '2', '… and counts, so it becomes a dead letter');
is($take->('huge'), '3|{2}|1', 'the partition goes on');

$node->stop;
done_testing();
