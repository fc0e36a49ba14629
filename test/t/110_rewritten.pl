# A dump fails if one of queen's tables is rewritten after its snapshot.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('rewritten', settings => "autovacuum = off\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $dump = sub { return run_command([ 'pg_dump', '-d', $node->connstr('postgres'), @_ ]) };

# ---- dumps ----

$sql->(q{SELECT count(queen.push('q', to_jsonb(n), 'p' || n)) FROM generate_series(1, 3) n; CREATE ROLE reader LOGIN IN ROLE pg_read_all_data});
is($sql->(q{
		SELECT id::regclass FROM pg_extension, unnest(extconfig, extcondition) d (id, condition) JOIN pg_class c ON c.oid = id
		WHERE extname = 'queen' AND relkind = 'r' AND condition NOT LIKE '%pg_relation_filenode%'}),
	'', 'every table that is dumped has the condition');

SKIP:
{
	skip 'not available: pg_repack', 3 unless $sql->(q{SELECT count(*) FROM pg_available_extensions WHERE name = 'pg_repack'});
	$sql->('CREATE EXTENSION pg_repack');

	# pg_repack waits for the transactions that are open when it begins to copy, so the snapshot is taken after that: an
	# index expression holds it at the gate while it builds the copy's index. The dump itself runs when all is over.
	my $holder = background($node);
	$sql->(q{
		CREATE FUNCTION gate(n bigint) RETURNS bigint IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN n; END $$;
		CREATE INDEX gate ON queen.log_segments (public.gate(partition_id))});
	$sql->(q{SELECT queen.push('q', '4')});
	my $blocker = background($node);
	$blocker->query_safe('SELECT pg_advisory_lock(1)');
	my $repack = IPC::Run::start([ 'pg_repack', '-h', $node->host, '-p', $node->port, '-d', 'postgres', '--no-kill-backend', '--no-analyze', '-t', 'queen.log_segments' ],
		'>', \my $output, '2>&1');
	wait_for_sql($node, q{SELECT count(*) > 0 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted}, 'pg_repack at the gate');
	my $snapshot = $holder->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_export_snapshot()');
	$blocker->quit;
	ok($repack->finish, 'pg_repack ends');

	like(($dump->('-N', 'repack', '--snapshot', $snapshot))[1], qr/table queen\.log_segments was rewritten during the dump/, 'a dump that began meanwhile fails');
	$holder->quit;
	is(($dump->('-N', 'repack'))[1], '', 'the next one succeeds');
	$sql->('DROP EXTENSION pg_repack');
}

# the condition cannot tell one kind of rewrite from another
my $session = background($node);
my $snapshot = $session->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_export_snapshot()');
like(($dump->('-U', 'reader', '--snapshot', $snapshot))[0], qr/^COPY queen\.log_partitions .*\n\d+\t\d+\tp\d/m, 'the condition needs no right');
$sql->('VACUUM FULL queen.log_partitions');
foreach my $options ([], [ '--inserts', '--data-only', '-n', 'queen' ])
{
	like(($dump->('-U', 'reader', '--snapshot', $snapshot, @$options))[1], qr/table queen\.log_partitions was rewritten during the dump/,
		"a dump fails after another kind of rewrite, too (@$options)");
}
$session->quit;

$node->stop;
done_testing();
