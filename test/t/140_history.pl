# An operation reads no more pages for having been done often to the same row or key, although the old versions stay.
# The cases are those of test/history/cases.sql.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('history', settings => "autovacuum = off\nqueen.timers = off\nsynchronous_commit = off\n");

$node->safe_psql('postgres', slurp_file("$FindBin::RealBin/../history/cases.sql"));

my $holder = background($node);
my $runner = background($node, on_error_stop => 1);

$_->query('SET client_min_messages = error') foreach $holder, $runner;
foreach my $run (split /\n/, $runner->query('SELECT id, name, one_transaction, most FROM history.runs WHERE most IS NOT NULL ORDER BY 1, 3'))
{
	my ($id, $name, $one_transaction, $most) = split /\|/, $run;

	# its rows differ in size, so new versions would go into the gaps that earlier cases left, before the old versions
	$holder->query('COMMIT; VACUUM FULL queen.queues; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
	$runner->query("SELECT history.run(c, 500, '$one_transaction', 'pages') FROM history.cases c WHERE id = $id \\gexec\n");

	# medians, because every few seconds a scan starts at the bottom
	my ($first, $last) = split /\|/, $runner->query(q{
		WITH run AS (DELETE FROM history.costs RETURNING amounts)
		SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY pages) FILTER (WHERE i <= 100),
			percentile_disc(0.5) WITHIN GROUP (ORDER BY pages) FILTER (WHERE i > 400)
		FROM run, unnest(amounts) WITH ORDINALITY a (pages, i)});

	cmp_ok($last, '<=', $first + $most, "$name, " . ($one_transaction eq 't' ? 'in one transaction' : 'under a snapshot'));
	note("$first pages in each of the first steps, $last in the last");
}

# A transaction's scans pass the jobs that it has enqueued and taken. A rollback to a savepoint brings those back, even if
# another session, which cannot see them, has raised the shared mark since.
$holder->query('COMMIT');
$runner->query(q{SELECT queen.create_queue('own', 'work', '{"retry_delay": 0}')});
$runner->query(q{BEGIN; SELECT queen.enqueue('own', '1'); SAVEPOINT s; SELECT FROM queen.dequeue('own', 10); ROLLBACK TO s});
$holder->query(q{SELECT FROM queen.dequeue('own')});
is($runner->query(q{SELECT count(*) FROM queen.dequeue('own')}), '1', 'an uncommitted job is delivered again after a rollback to a savepoint');

$_->quit foreach $holder, $runner;

# A scan by prefix ends at the prefix with its last byte raised. In LATIN1 that byte can be the greatest already.
$node->safe_psql('postgres', q{CREATE DATABASE latin1 TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'});
is($node->safe_psql('latin1', q{
	CREATE EXTENSION queen;
	CREATE TABLE keys AS SELECT a || b || c AS key
		FROM unnest(ARRAY['a', 'b', chr(254), chr(255)]) a, unnest(ARRAY['', chr(254), chr(255)]) b, unnest(ARRAY['', 'a']) c;
	SELECT FROM keys, queen.schedule('q', key, '1', delay => '1 h');
	SELECT count(*) FILTER (WHERE queen.count_timers('q', p.key) = (SELECT count(*) FROM keys WHERE starts_with(key, p.key))) FROM keys p}),
	'24', 'a prefix selects exactly its keys, whatever its last byte');

check_log($node);
$node->stop;
done_testing();
