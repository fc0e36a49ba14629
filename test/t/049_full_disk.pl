# What makes room has to work when there is none: a drop, a purge and the clean-up take no page more than there is, in tables that nobody has written yet.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(cleanup));    # the test runs it by hand

my $node = new_node('full_disk', settings => "queen.databases = 'none'\nautovacuum = off\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $pages = q{SELECT c.oid::regclass, pg_relation_size(c.oid) / 8192 FROM pg_class c WHERE relnamespace = 'queen'::regnamespace AND relkind IN ('r', 'i', 't') ORDER BY 1};
my $grows_not = sub {
	my ($what, $statement) = @_;
	my $before = $sql->($pages);

	$sql->($statement);
	is($sql->($pages), $before, $what);
};

$sql->(q{
	SELECT queen.create_queue('aged', options => '{"retention": 0}'), queen.create_queue('work', 'work'), queen.create_queue('purged work', 'work');
	SELECT count(queen.push(q, to_jsonb(n), 'p' || n % 10)) FROM generate_series(1, 100) n, unnest('{fat,purged,aged}'::text[]) q;
	SELECT count(queen.enqueue(q, to_jsonb(n))) FROM generate_series(1, 100) n, unnest('{work,purged work}'::text[]) q;
	SELECT count(*) FROM unnest('{fat,purged,aged}'::text[]) q, queen.pop(q, max_messages => 50, max_partitions => 5);
});
$grows_not->('drop_queue', q{SELECT queen.drop_queue('fat')});
$grows_not->('purge_queue', q{SELECT queen.purge_queue('purged')});
$grows_not->('drop_queue of a work queue', q{SELECT queen.drop_queue('work')});
$grows_not->('purge_queue of a work queue', q{SELECT queen.purge_queue('purged work')});
$grows_not->('maintain', 'CALL queen.maintain()');
is($sql->('SELECT count(*) FROM queen.log_segments') . $sql->('SELECT count(*) FROM queen.messages'), '00', '… which has deleted all of it');
$sql->('VACUUM');
$grows_not->('a drop after a VACUUM', q{SELECT queen.drop_queue('purged')});

$node->stop;
done_testing;
