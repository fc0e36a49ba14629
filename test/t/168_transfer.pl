# queen.export_queue and queen.import_queue as SQL functions: their state between calls, other sessions, a standby, a
# crash, and a server without preloading. test/cli has the tests of what arrives.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use JSON::PP;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(cleanup));    # the test runs it by hand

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
is(state_of(part('b', 'log', 1, 7)) . sql(q{SELECT count(*) FROM queen.queues WHERE name = 'b'}), '220230', 'it cannot be committed without its last line');
is(state_of("BEGIN; SAVEPOINT s; @{[part('b', 'work', 1, 2)]}; RELEASE s; COMMIT"), '22023', '... even after a savepoint has been released');
sql("BEGIN; @{[part('b', 'log', 1, 4)]}; SELECT queen.push('b', '4'); @{[part('b', 'log', 5, 9)]}; COMMIT");
is(sql(content('b')), '1 2 3 4', 'a push of the same transaction follows the imported messages');
is(state_of("SELECT queen.import_queue('c', NULL)"), '22004', 'null lines are refused');

# files that were edited
my $id = '01000000-0000-7000-8000-000000000000';
my $past = '2020-01-01T00:00Z';
my $future = '9999-01-01T00:00Z';

# Lines are hashes of fields; the first and the last line are added.
sub import_of
{
	my ($queue, $kind, @lines) = @_;
	my %counts;

	$counts{ $_->{type} }++ for @lines;
	my $first = { type => 'queue', format => 'queen-export', version => 1, export_id => sql('SELECT gen_random_uuid()'), queue => $queue, kind => $kind };
	my $text = join("\n", map { encode_json($_) } $first, @lines, { type => 'end', counts => \%counts });
	return "SELECT queen.import_queue('$queue', '$text', append => true)";
}

sub partition { return { type => 'partition', partition => 'Default', @_ } }
sub message { return { type => 'message', partition => 'Default', msg_offset => 0, message_id => $id, enqueued_at => $past, message => 1, @_ } }

sub letter
{
	return { type => 'dead_letter', kind => 'log', partition => 'Default', consumer_group => 'g', msg_offset => 0, message_id => $id, attempts => 1,
		enqueued_at => $past, dead_at => $past, message => 1, @_ };
}

is(state_of(import_of('b', 'log', partition(), message(to_group_only => \1))), '22023', 'a message for one group must name it');
sql(import_of('nobody', 'log', partition(), message(to_group_only => \1, headers => { queen_redriven => ['g'] })));
is(sql(q{SELECT count(*) FROM queen.pop('nobody', 'g')}), '0', '... or no group gets it');
my $finished = { type => 'finished_job', message_id => $id, state => 'completed', priority => 'low', attempts => 1, enqueued_at => $past, finished_at => $past, message => 1 };
is(state_of(import_of('twice', 'work', $finished, letter(kind => 'work', consumer_group => undef, msg_offset => undef))), '23505', 'a finished job is no dead letter');
is(state_of(import_of('b', 'log', partition(), message(message_id => $id =~ s/-7/-4/r))), '22023', 'an id must be one that lookups accept');
sql(import_of('ahead', 'log', { type => 'group', consumer_group => 'g', start_at => $future }, partition(), message(enqueued_at => $future),
	partition(partition => 'empty', deleted_until => $future), letter(dead_at => $future)));
sql(q{SELECT queen.push('ahead', '2'), queen.push('ahead', '3', 'empty')});
is(sql(q{SELECT count(*) FROM queen.export_queue('ahead') line WHERE line ~ '"9999-'}), '0', 'times in the future do not get into a log or its dead letters');
sql(import_of('gap', 'log', partition(), message(), message(msg_offset => 1 << 61, message => 2), message(msg_offset => 1 << 62, message => 3)));
is( sql(q{SELECT string_agg(message::text, ' ') FROM queen.pop('gap', 'g', 9, auto_ack => true); SELECT sum(lag) FROM queen.list_groups('gap')}),
	"1 2 3\n0", 'a pop passes any gap');

my $job = sql(q{SELECT queen.enqueue('cancelled', '1')});
sql(import_of('shadow', 'log', letter(message_id => $job, dead_at => $future)));
sql(q{SELECT queen.fail(message_id, receipt) FROM queen.dequeue('cancelled')});
sql(import_of('cancelled', 'work', { type => 'job_note', message_id => $job, note => 'cancelled' }) . '; CALL queen.maintain()');
is(sql("SELECT string_agg(queue, ' ') FROM queen.dead_letters WHERE message_id = '$job'"), 'shadow', "another queue's letter does not hide that of a cancelled job");

my @limits = map { import_of('cancelled', 'work', { type => 'key_limit', key => 'k', options => { max_in_flight_per_key => $_ } }) } 1, 2;
like(($node->psql('postgres', join(';', @limits)))[2], qr/1 of the keys already had other limits/, 'a conflict of limits is reported');

# every type of line, for the server with assertions
foreach my $kind (qw(log work))
{
	my $text = slurp_file("$FindBin::RealBin/../cli/exports/version_1_$kind.ndjson");

	sql("SELECT queen.import_queue('all_$kind', \$lines\$$text\$lines\$)");
	is(sql("SELECT count(*) FROM queen.export_queue('all_$kind')"), $text =~ tr/\n//, "all lines of a $kind queue come back");
}

# what is not in a job's or cursor's row
sub copy_of { return "SELECT max(queen.import_queue('$_[1]', line, append => true)::text) FROM queen.export_queue('$_[0]') line"; }

sql(q{
	SELECT queen.create_queue('undone ' || kind, kind, '{"retry_delay": 0}') FROM unnest('{log, work}'::text[]) kind;
	SELECT queen.enqueue('undone work', '1'), queen.push_batch('undone log', '[1, 2]');
	SELECT queen.pop('undone log', 'g', auto_ack => true);
	BEGIN; SELECT queen.dequeue('undone work'), queen.pop('undone log', 'g'); ROLLBACK});
sql(copy_of("undone $_", "redone $_")) foreach qw(log work);
is(sql(q{SELECT attempt FROM queen.dequeue('redone work') UNION ALL SELECT attempt FROM queen.pop('redone log', 'g')}),
	"2\n2", 'a delivery that was rolled back counts in the copy');

sql(q{
	SELECT queen.enqueue('keyed', '1', dedup_key => 'dead'), queen.enqueue('stale', '0', dedup_key => 'ready');
	SELECT queen.fail(message_id, receipt) FROM unnest('{keyed, stale}'::text[]) q, queen.dequeue(q);
	SELECT queen.enqueue('keyed', '2', dedup_key => 'ready'), queen.enqueue('keyed', '3', dedup_key => 'delayed', delay => '1 day')});
sql(copy_of('keyed', 'stale') . q{; SELECT queen.enqueue('stale', '4', dedup_key => 'ready')});
is(sql(content('stale') . q{ WHERE l::jsonb ? 'dedup_hash'}), '2 3 0 1', 'jobs keep their dedup keys in each state, and take them over from dead ones');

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
