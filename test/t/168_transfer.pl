# queen.export_queue and queen.import_queue as SQL functions: their state between calls, other sessions, a standby, a
# crash, and a server without preloading. test/cli has the tests of what arrives.
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('transfer', streaming => 1, settings => "queen.flush_timeout = '100ms'\nautovacuum = off\n");

sub sql { return $node->safe_psql('postgres', $_[0]); }
sub state_of { return ($node->psql('postgres', "\\set VERBOSITY sqlstate\n$_[0]"))[2] =~ /ERROR:\s+(\w{5})/ ? $1 : 'ok'; }
sub part { return "SELECT queen.import_queue('$_[0]', lines('$_[1]', $_[2], $_[3]), new_ids => true)"; }
sub content { return "SELECT string_agg(l::jsonb ->> 'message', ' ') FROM queen.export_queue('$_[0]') l"; }

sql(q{
	SELECT queen.push_batch('log', '[1, 2, 3]'), queen.enqueue_batch('work', '[1, 2, 3]');
	SELECT queen.ack(lease) FROM queen.pop('log', 'g');
	CREATE TABLE exported AS SELECT q, n, line FROM unnest('{log,work}'::text[]) q, queen.export_queue(q) WITH ORDINALITY e (line, n);
	CREATE FUNCTION lines(of text, first int, last int) RETURNS text
		RETURN (SELECT string_agg(line, E'\n' ORDER BY n) FROM exported WHERE q = of AND n BETWEEN first AND last)});

# an export that does not run to its end
my ($rc, $out, $err) = $node->psql('postgres', q{
	SELECT count(*) FROM generate_series(1, 9) n, unnest('{log,work}'::text[]) q, LATERAL (SELECT queen.export_queue(q) LIMIT n) e;
	BEGIN; DECLARE a CURSOR FOR SELECT queen.export_queue('log'); MOVE 5 IN a; SAVEPOINT s; MOVE 1 IN a; ROLLBACK TO s; MOVE 1 IN a; COMMIT;
	BEGIN; DECLARE b CURSOR FOR SELECT queen.export_queue('work'); MOVE 3 IN b; ROLLBACK;
	BEGIN; DECLARE c CURSOR WITH HOLD FOR SELECT queen.export_queue('log'); MOVE 5 IN c; COMMIT; MOVE ALL IN c;});
is("$out|$err", '79|', 'an export can be stopped and started again, and leaks nothing');
is(sql("BEGIN READ ONLY; @{[content('work')]}; SELECT pg_current_xact_id_if_assigned() IS NULL; COMMIT"), "1 2 3\nt", 'it writes nothing');

# the state between calls
is(sql("BEGIN; @{[part('a', 'log', 1, 4)]} IS NULL; @{[part('a', 'log', 5, 9)]}; COMMIT"),
	qq{t\n{"group": 1, "message": 3, "position": 1, "partition": 1}}, 'the last call of an import returns the counts');
is(sql(q{SELECT string_agg(message::text, ' ') FROM queen.pop('a', 'g', 9)}), '2 3', 'and the group goes on where it was');
is(state_of("BEGIN; @{[part('b', 'log', 1, 4)]}; ROLLBACK; @{[part('b', 'log', 5, 9)]}"), '22023', 'a rollback forgets the import');
is(state_of("BEGIN; SAVEPOINT s; @{[part('b', 'log', 1, 4)]}; ROLLBACK TO s; @{[part('b', 'log', 1, 9)]}; ROLLBACK"), 'ok', 'also to a savepoint');
is(state_of("BEGIN; @{[part('b', 'log', 1, 4)]}; SAVEPOINT s; @{[part('b', 'log', 5, 9)]}"), '25000', 'it does not go on after a savepoint');
is(state_of("BEGIN; @{[part('b', 'log', 1, 4)]}; @{[part('a', 'log', 5, 9)]}"), '55000', 'nor under another name');
is(state_of("BEGIN; @{[part('b', 'log', 1, 4)]}; SELECT queen.$_('b'); @{[part('b', 'log', 5, 9)]}"), '55000', "nor after $_")
	for qw(drop_queue purge_queue);
sql("BEGIN; @{[part('b', 'log', 1, 4)]}; SELECT queen.push('b', '4'); @{[part('b', 'log', 5, 9)]}; COMMIT");
is(sql(content('b')), '1 2 3 4', 'a push of the same transaction follows the imported messages');
is(state_of("SELECT queen.import_queue('c', NULL)"), '22004', 'null lines are refused');

# other sessions
sql(q{SELECT queen.subscribe('c', 'g'); SELECT queen.pop('c', 'g')});
my $importer = background($node);
$importer->query_safe("BEGIN; @{[part('c', 'log', 1, 5)]}");
is(state_of(q{SELECT queen.push('c', '0')}), 'QN002', 'nobody appends to a partition that is being imported');
is(sql(q{SELECT count(queen.push('c', '0', 'other')); SELECT count(*) FROM queen.pop('c', 'g', 9, max_partitions => 9, auto_ack => true)}),
	"1\n1", 'other partitions are not held up');
$importer->query_safe("@{[part('c', 'log', 6, 9)]}; COMMIT");
sql(q{SELECT queen.push('c', '4')});
is(sql(q{SELECT string_agg(message::text, ' ') FROM queen.pop('c', 'g', 9)}), '2 3 4', 'pushes follow the import');
$importer->quit;

# a standby, a crash, and no preloading
sql(part('d', 'work', 1, 9));
$node->backup('backup');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'backup', has_streaming => 1);
$standby->start;
is($standby->safe_psql('postgres', content('d') . ';' . content('b')), "1 2 3\n1 2 3 4", 'a standby exports');
like(($standby->psql('postgres', "\\set VERBOSITY sqlstate\n" . part('e', 'work', 1, 9)))[2], qr/25006/, 'and refuses to import');
$standby->stop;
sql(part('e', 'work', 1, 9));
$node->stop('immediate');
$node->append_conf('postgresql.conf', "shared_preload_libraries = ''\n");
$node->start;
is(sql(q{SELECT count(*) FROM queen.dequeue('e', 9)}), '3', 'an import survives a crash');
is(state_of(part('e', 'work', 1, 9)), '23505', 'and so does the record of it');
sql(part('f', 'log', 1, 9) . ';' . part('g', 'work', 1, 9));
is(sql(q{SELECT count(*) FROM queen.pop('f', 'g', 9); SELECT count(*) FROM queen.dequeue('g', 9)}), "2\n3", 'both kinds are imported without preloading');
is(sql('SELECT count(*) FROM queen.verify()'), '0', 'the tables agree');

$node->stop;
done_testing();
