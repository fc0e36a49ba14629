# Whole rows of every table can be compared, also after the update from 1.2, where messages.message_text was json.
# tier: long
# releases: 1.2
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use OldRelease;
use Queen;
use Test::More;

need_releases('1.2');

my $node = new_old_node('row_comparison', '1.2', no_extension => 1);
my $database;

sub sql { return $node->safe_psql($database, $_[0]); }
sub stderr_of { return ($node->psql($database, $_[0]))[2]; }

sub new_database
{
	$node->safe_psql('postgres', 'CREATE DATABASE "' . ($database = shift) . '"');
	sql(q{CREATE EXTENSION queen VERSION '1.2'; SELECT queen.enqueue_array('jobs', ARRAY['{"a": 1}']);} . shift);
}

my $compare = q{SELECT format('SELECT DISTINCT * FROM %s', oid::regclass) FROM pg_class WHERE relnamespace = 'queen'::regnamespace AND relkind = 'r' \gexec};

new_database('views', q{
	CREATE ROLE reader;
	CREATE VIEW everything WITH (security_barrier) AS SELECT * FROM queen.messages WHERE priority > 0 WITH CHECK OPTION;
	CREATE VIEW parts AS SELECT coalesce(message, message_text::jsonb) AS message, m.message_text ->> 'a' AS a FROM queen.messages m JOIN queen.queues USING (log_id);
	CREATE VIEW above AS SELECT message_text -> 'a' AS a FROM everything;
	CREATE INDEX ON queen.messages ((message_text::jsonb ->> 'a'));
	GRANT SELECT ON parts TO reader});
my $state = q{TABLE everything; TABLE parts; TABLE above; SELECT pg_relation_filenode('queen.messages'); SELECT count(*) FROM pg_cast;
	SELECT oid, relacl, reloptions, (SELECT count(*) FROM pg_depend WHERE objid = c.oid AND deptype = 'e')
	FROM pg_class c WHERE relnamespace = 'public'::regnamespace ORDER BY oid};
my $before = sql($state);

new_database('frozen', 'CREATE MATERIALIZED VIEW frozen AS SELECT message_text FROM queen.messages; CREATE VIEW plain AS SELECT message_text FROM queen.messages');

my %objects = (
	'a trigger that reads it as json' => q{CREATE FUNCTION own.audit() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM NEW.message_text ->> 'a'; RETURN NULL; END$$;
		CREATE TRIGGER audit AFTER INSERT ON queen.messages FOR EACH ROW EXECUTE FUNCTION own.audit()},
	'an index that does' => q{CREATE INDEX ON queen.messages ((message_text ->> 'a'))},
	'a function with a parsed body' => 'CREATE FUNCTION own.first() RETURNS json RETURN (SELECT message_text FROM queen.messages LIMIT 1)',
	'a publication of the column' => q{CREATE PUBLICATION texts FOR TABLE queen.messages (message_id, message_text) WITH (publish = 'insert')});
new_database($_, "CREATE SCHEMA own; $objects{$_}") foreach keys %objects;

restart_on($node, 'today');

$database = 'postgres';
sql('CREATE EXTENSION queen');
is(stderr_of($compare), '', 'every column of a fresh install has equality');

$database = 'views';
is(stderr_of('ALTER EXTENSION queen UPDATE'), '', 'the update works beside views on the column');
is(sql($state), $before, 'they stay as they were, and the table is not rewritten');
is(stderr_of($compare), '', 'every column then has equality');
is(sql(q{SELECT message FROM queen.dequeue('jobs')}), '{"a": 1}', 'a stored job is delivered');

$database = 'frozen';
like(stderr_of('ALTER EXTENSION queen UPDATE'), qr/ERROR: .*DETAIL:  materialized view public.frozen uses column message_text/s, 'the update names an object that it cannot adapt');
is(sql(q{DROP MATERIALIZED VIEW frozen; ALTER EXTENSION queen UPDATE; TABLE plain; SELECT message FROM queen.dequeue('jobs')}), qq[{"a":1}\n{"a": 1}],
	'and works without it');

foreach my $what (sort keys %objects)
{
	$database = $what;
	like(stderr_of('ALTER EXTENSION queen UPDATE'), qr/ERROR: .*DETAIL: .* uses column message_text/s, "the update names $what");
}

done_testing();
