# The compactor works beside pgaudit and event triggers, and repeats no row in a change stream.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my ($libraries) = run_command([ 'pg_config', '--pkglibdir' ]);
my $has_pgaudit = -e "$libraries/pgaudit.so";
# with pglz, jobs below 2 kB are not compressed, and so fill the table
my $node = new_node('hooks', streaming => 'logical', preload => $has_pgaudit ? 'queen, pgaudit' : 'queen',
	settings => "autovacuum = off\nautovacuum_naptime = 1\nshared_buffers = 64MB\ndefault_toast_compression = pglz\nqueen.maintain_interval = 1\npgaudit.log = ddl\n");
my $is_small = q{pg_relation_size('queen.messages') < 2e6};

sub sql { return $node->safe_psql('postgres', $_[0]) }
sub reclaim { sql("ALTER SYSTEM SET queen.reclaim_space = $_[0]; SELECT pg_reload_conf()") }

reclaim('off');
sql(q{SELECT queen.enqueue_array('backlog', array_fill(to_json(repeat('x', 1700))::text, ARRAY[1000])) IS NULL FROM generate_series(1, 12);
	SELECT queen.enqueue('last', '1') FROM generate_series(1, 5); SELECT queen.drop_queue('backlog')});
wait_for_sql($node, 'SELECT count(*) = 0 FROM queen.log_dropped', 'the clean-up');

# a rebuild that is cancelled leaves an invalid index
my $writer = background($node);
$writer->query_safe(q{BEGIN; LOCK queen.messages IN ROW EXCLUSIVE MODE});
$node->psql('postgres', q{SET lock_timeout = 1; REINDEX INDEX CONCURRENTLY queen.messages_pkey});
$writer->quit;
my $invalid = q{SELECT count(*) FROM pg_index WHERE NOT indisvalid};
is(sql($invalid), 1, 'an index is left over');

sql('CREATE EXTENSION pgaudit') if $has_pgaudit;
sql(q{CREATE TABLE commands (tag text);
	CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.commands VALUES (tg_tag); END';
	CREATE EVENT TRIGGER note ON ddl_command_start EXECUTE FUNCTION note()});
sql(q{SELECT pg_create_logical_replication_slot('stream', 'test_decoding')});
reclaim('on');
ok($node->poll_query_until('postgres', "SELECT $is_small"), 'the table shrinks' . ($has_pgaudit ? ' beside pgaudit' : ''));
ok($node->poll_query_until('postgres', "SELECT ($invalid) = 0"), 'the index is dropped');
is(sql('SELECT count(*) FROM commands'), 0, 'no event trigger has fired');
sql(q{SELECT queen.dequeue_many('last', 5)});
is(sql(q{SELECT count(*) FROM pg_logical_slot_get_changes('stream', NULL, NULL) WHERE data ~ '^table queen.messages: INSERT'}), 0,
	'a change stream sees no job a second time');
sql(q{SELECT pg_drop_replication_slot('stream')});
# the report of a success has the same context as an error
unlike(slurp_file($node->logfile) =~ s/ was shrunk .*\n.*//gr, qr/reclaiming the space/, 'no attempt has failed');

$node->stop;
check_log($node);
done_testing;
