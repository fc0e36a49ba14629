# verify finds damaged indexes and discards no page, and its repairs touch one table.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use FaultyDisk;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

# no worker meets the damage, and no checksum finds it before amcheck
my $node = new_node('verify_pages', preload => '', settings => "autovacuum = off\nignore_checksum_failure = on\nclient_min_messages = error\n");
my $header = "\0" x 10 . "\xff" x 6;

sub sql { return $node->safe_psql('postgres', $_[0]) }
sub path { return sql("SELECT pg_relation_filepath('$_[0]')") }
sub listed { return sql(($_[0] // '') . q{SELECT string_agg(concat_ws(':', relation, block), ' ' ORDER BY relation, block) FROM queen.verify_pages()}) }
sub repair_of { return sql("SELECT min(repair) FROM queen.verify_pages() WHERE relation = '$_[0]'") }

# As one string, which is one transaction. Returns the output and the errors.
sub run { return join '', run_command([ 'psql', '-XAtq', '-d', $node->connstr('postgres'), map { ('-c', $_) } @_ ]) }

# Each change has a relation, a position in its file, and the bytes to write there.
sub overwrite
{
	my @changes = map { [ $node->data_dir . '/' . path($_->[0]), @$_[ 1, 2 ] ] } @_;

	$node->stop;
	foreach my $change (@changes)
	{
		open(my $file, '+<', $change->[0]) or die $!;
		sysseek($file, $change->[1], 0);
		syswrite($file, $change->[2]);
		close($file);
	}
	$node->start;
}

sql(q{SELECT queen.enqueue('old', to_jsonb(i)) FROM generate_series(1, 300) i});
sql(q{SELECT queen.fail(message_id, receipt) FROM queen.dequeue('old', 300)});
sql(q{VACUUM FULL queen.messages; SELECT queen.enqueue('mail', to_jsonb(i)) FROM generate_series(1, 1000) i;
	SELECT queen.enqueue('large', to_jsonb(string_agg(md5(i::text), ''))) FROM generate_series(1, 5000) i GROUP BY i % 10});

my $toast = sql(q{SELECT reltoastrelid::regclass FROM pg_class WHERE oid = 'queen.messages'::regclass});
my $index = 'queen.messages_pkey';

foreach my $block (0, 1, 3)
{
	overwrite([ $index, 8192 * $block, "\0" x 8192 ]);
	is(listed(), "$index:$block", "zeros in block $block of an index are found");
	is(run(repair_of($index)) . listed(), '', '... and repaired');
}
overwrite([ $index, sql("SELECT pg_relation_size('$index')"), "\0" x 8192 ]);
is(listed(), '', 'an unused page of zeros is no damage');

# the first two entries of a leaf change places
sql(q{CREATE SCHEMA "my tools"; CREATE EXTENSION pageinspect; CREATE ROLE looker; GRANT USAGE ON SCHEMA queen TO looker;
	GRANT EXECUTE ON FUNCTION queen.verify_pages TO looker;
	CREATE FUNCTION bt_index_check(regclass) RETURNS void LANGUAGE sql AS 'SELECT 1 / 0'});
overwrite([ $index, 8192 + 28, pack('H*', sql(qq{SELECT encode(substr(p, 33, 4) || substr(p, 29, 4), 'hex') FROM get_raw_page('$index', 1) p})) ]);
is(listed(), '', 'entries in the wrong order need amcheck, for which no other function passes');
sql('CREATE EXTENSION amcheck SCHEMA "my tools"');
like(sql('SELECT object, problem FROM queen.verify()'), qr/^$index\|.*invariant violated.* REINDEX INDEX $index$/, 'it is found in any schema');
is(listed('SET ROLE looker;'), '', '... and left out for a role that may not run it');
is(run(repair_of($index)) . listed(), '', 'that index is repaired, too');

overwrite(map { [ $_, 8192, $header ] } 'queen.dead_letters', 'queen.messages');
is(listed('SET zero_damaged_pages = on;'), 'queen.dead_letters:1 queen.messages:1', 'zero_damaged_pages does not apply to verify');
is(run('BEGIN', repair_of('queen.dead_letters'), 'SHOW zero_damaged_pages', 'COMMIT'), 'off', 'a repair leaves it off, even in a transaction');
is(listed(), 'queen.messages:1', '... and repairs one table');
like(run('SELECT count(*) FROM queen.messages WHERE message IS NULL'), qr/invalid page/, "the other table's page is not discarded");
is(sql('SELECT count(*) FROM pg_index WHERE indisclustered'), '0', 'no table is left marked for CLUSTER');

sql(q{SET zero_damaged_pages = on; SELECT count(*) FROM queen.messages WHERE message IS NULL});
is(listed(), 'queen.messages:1', 'a page is still found after another session has zeroed its buffer');

overwrite([ $toast, 8192, $header ], [ "${toast}_index", 8192, "\0" x 8192 ]);
like(run('BEGIN', repair_of($toast)), qr/invalid transaction termination/, "a TOAST table's repair refuses to run in a transaction");
is(run(repair_of($toast)) . listed(), '', 'by itself, it also mends its index and its table');
cmp_ok(sql(q{SELECT count(md5(message::text)) FROM queen.messages WHERE pg_column_size(message) > 2000}), '>=', 8, '... and keeps the sound values');

my $file = path('queen.dead_letters');
restart_on_faulty_disk($node);
set_fault('unreadable', $file);
like(sql('SELECT DISTINCT repair IS NULL FROM queen.verify_pages()') . sql('SELECT problem FROM queen.verify() LIMIT 1'),
	qr/^tcannot be read .*Check the storage/, 'no repair is offered for a read that fails');

$node->stop;
check_log($node, qr/invalid page/);
done_testing;
