# The leases of one call share a table and a group's row, and a session remembers where it has stored them.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('lease_places', settings => "autovacuum = off\nqueen.maintain_interval = 0\nqueen.hotlist_reseed_interval = 0\n");
my $session = background($node);

sub sql { return $session->query_safe($_[0]) }

# Pushes a message to each of 100 partitions, and returns the leases that the groups take, as an array literal.
sub leases_of
{
	sql(q{SELECT count(queen.push('q', '1', p::text)) FROM generate_series(1, 100) p});
	return sql(qq{SELECT quote_literal(array_agg(lease)) || '::uuid[]'
		FROM unnest('{$_[0]}'::text[]) g, queen.pop('q', g, 1000, max_partitions => 1000, lease_time => '1 h')});
}

sub lags { return sql(q{SELECT string_agg(lag::text, ' ' ORDER BY consumer_group) FROM queen.list_groups('q')}) }

sql('SET client_min_messages = warning');

# Each pop fills the pages of its cursors. Seven rounds stay within an era, so each update can be HOT.
foreach my $table (qw(plain altered))
{
	sql(q{DROP EXTENSION queen CASCADE; CREATE EXTENSION queen; SELECT queen.create_queue('q'), queen.subscribe('q', 'a')});
	sql('ALTER TABLE queen.log_cursors ADD mine int') if $table eq 'altered';
	sql('SELECT queen.ack_all(' . leases_of('a') . ')') foreach 1 .. 7;
	sql('SELECT pg_stat_force_next_flush()');
	cmp_ok(sql(q{SELECT 100 * n_tup_hot_upd / n_tup_upd FROM pg_stat_all_tables WHERE relname = 'log_cursors'}), '>=', 85,
		"cursors that are leased together stay on their pages of the $table table");
}

sql(q{DROP EXTENSION queen CASCADE; CREATE EXTENSION queen; SELECT queen.create_queue('q'), queen.subscribe('q', 'a'), queen.subscribe('q', 'b')});

my $leases = leases_of('a,b');
is(sql("SELECT queen.ack_all($leases || $leases)") . ' ' . lags(), '200 0 0', 'leases of two groups, each listed twice, count once');

$leases = leases_of('a,b');
sql("BEGIN; SAVEPOINT s; SELECT queen.ack_all($leases); ROLLBACK TO s");
is(sql("SELECT queen.ack_all($leases); COMMIT"), 200, 'an ack is repeated after a rollback to a savepoint');

$leases = leases_of('a,b');
$node->safe_psql('postgres', "SELECT count(queen.extend(l, '2 h')) FROM unnest($leases) l, generate_series(1, 17); VACUUM queen.log_cursors");
is(sql("SELECT queen.ack_all($leases)"), 200, 'leases are found in a later era, after VACUUM');

sql('ALTER TABLE queen.log_cursors ADD mine int DEFAULT 7; ALTER TABLE queen.log_cursors ALTER mine DROP DEFAULT');
$leases = leases_of('a,b');
is(sql("SELECT queen.ack_all($leases); SELECT count(mine) FROM queen.log_cursors"), "200\n200", 'and in an altered table');

$leases = leases_of('a,b');
sql(q{SELECT queen.unsubscribe('q', 'b')});
is(sql("SELECT queen.release_all($leases)"), 100, 'the lease of a group that is gone does not get the row of the group before it');

$leases = leases_of('a');
sql(q{SET queen.tenant = '00000000-0000-0000-0000-000000000001'});
is(sql("SELECT queen.release_all($leases); RESET queen.tenant"), 0, 'another tenant does not find a lease at its place');

sql("SELECT queen.release_all($leases); BEGIN; SAVEPOINT s");
$leases = leases_of('a');
is(sql("ROLLBACK TO s; SELECT queen.release_all($leases); COMMIT"), 0, 'a lease that was rolled back is gone');

$session->quit;
check_log($node);
done_testing();
