# The update rebuilds a table in which a user's column, even a dropped one, stands before one of queen's.
# tier: long
# releases: 1.2 1.3 1.4
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Catalog;
use OldRelease;
use Queen;
use Replays;
use Test::More;

need_releases(qw(1.2 1.3 1.4));

my $node = new_old_node('main', '1.2', no_extension => 1, settings => 'wal_level = logical');

sub create
{
	my ($database, $version, $statements) = @_;

	$node->safe_psql('postgres', "CREATE DATABASE $database");
	$node->safe_psql($database, "CREATE EXTENSION queen VERSION '$version'; $statements");
}

sub update { return ($node->psql($_[0], 'ALTER EXTENSION queen UPDATE'))[2]; }

my $add_and_drop = q{
	SELECT format('ALTER TABLE %1$s ADD gone integer; ALTER TABLE %1$s DROP gone', oid::regclass) FROM pg_class WHERE relnamespace = 'queen'::regnamespace AND relkind = 'r' \gexec
};

create('everywhere', '1.2', $add_and_drop);
create('furnished', '1.2', q{
	CREATE ROLE auditor;
	CREATE TABLE teams (name text PRIMARY KEY);
	INSERT INTO teams VALUES ('ops');
	ALTER TABLE queen.messages ADD team text NOT NULL DEFAULT 'ops' REFERENCES teams CHECK (team <> ''), ADD serial bigint GENERATED ALWAYS AS IDENTITY,
		ADD urgent boolean GENERATED ALWAYS AS (priority > 1) STORED, SET (fillfactor = 50), ENABLE ROW LEVEL SECURITY;
	COMMENT ON COLUMN queen.messages.team IS 'who is paged';
	CREATE INDEX by_team ON queen.messages (team) WHERE serial > 0;
	CREATE STATISTICS teams_by_state ON team, state FROM queen.messages;
	CREATE POLICY own ON queen.messages FOR SELECT TO auditor USING (team = 'ops');
	GRANT SELECT (team, message_id) ON queen.messages TO auditor;
	CREATE VIEW paged AS SELECT team, serial, message FROM queen.messages;
	CREATE PUBLICATION teamed FOR TABLE queen.messages (message_id, team) WITH (publish = 'insert');
	CREATE TABLE audit (serial bigint);
	CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.audit VALUES (NEW.serial); RETURN NULL; END';
	CREATE TRIGGER audit AFTER INSERT ON queen.messages FOR EACH ROW EXECUTE FUNCTION audit();
	SELECT queen.enqueue('jobs', '1'), queen.enqueue('jobs', '2')});
my $furniture = q{
	SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname ^@ 'messages_team' ORDER BY conname;
	SELECT attnotnull, attacl, col_description(attrelid, attnum) FROM pg_attribute WHERE attrelid = 'queen.messages'::regclass AND attname = 'team';
	SELECT 'fillfactor=50' = ANY (reloptions), relrowsecurity FROM pg_class WHERE oid = 'queen.messages'::regclass;
	SELECT pg_get_indexdef('queen.by_team'::regclass), count(*) FROM pg_statistic_ext;
	SELECT roles, qual FROM pg_policies;
	SELECT attnames FROM pg_publication_tables;
	TABLE paged ORDER BY serial;
	TABLE audit};
my $before = $node->safe_psql('furnished', $furniture);
create('frozen', '1.2', 'ALTER TABLE queen.log_cursors ADD note text; CREATE MATERIALIZED VIEW notes AS SELECT note FROM queen.log_cursors');

restart_on($node, '1.3');
create($_, '1.3', $add_and_drop) foreach qw(replayed stopped);
restart_on($node, '1.4');
$node->safe_psql('stopped', q{ALTER EXTENSION queen UPDATE TO '1.4'});
create('behind', '1.4', 'ALTER TABLE queen.messages ADD note text');
restart_on($node, 'today');

$node->safe_psql('postgres', 'CREATE EXTENSION queen');
is(update('everywhere'), '', 'an update after a column was dropped from every table');
is(compare_catalogs(map { catalog_of($node, $_) =~ s/^column: .*pg\.dropped.*\n//mgr } qw(postgres everywhere)), '', 'makes what a new installation has');

like(($node->psql('stopped', q{SELECT queen.push('q', '1')}))[2], qr/HINT: .*ALTER EXTENSION queen UPDATE/, 'the library refuses such tables of 1.4');
foreach my $database (qw(replayed stopped))
{
	is(update($database), '', "$database: the update");
	use_database($node, $database);
	sales('sales');
	sql(q{SELECT queen.retry_dead('sales', consumer_group => 'g', out_of_order => true)});
	is(drain('sales'), '100', "$database: a dead event is retried");
	sql(q{SELECT queen.seek('sales', 'g', 0)});
	is(drain('sales'), '1 100 2', "$database: a replay delivers it once");
}

is(update('furnished'), '', "an update beside a user's columns, and what belongs to them");
is($node->safe_psql('furnished', $furniture), $before, 'keeps all of it');
is($node->safe_psql('furnished', q{SELECT FROM queen.enqueue('jobs', '3'); SELECT max(serial) FROM audit; SELECT count(*) FROM queen.dequeue('jobs', 9)}),
	"3\n3", 'and jobs go on, with their defaults and triggers');

like(update('frozen'), qr/ERROR: .*DETAIL:  materialized view public\.notes cannot move to a new table queen\.log_cursors/s, 'it names what cannot move');

my $file = q{SELECT pg_relation_filenode('queen.messages')};
is($node->safe_psql('behind', "$file AS before \\gset\nALTER EXTENSION queen UPDATE; $file = :before"), 't', "a table whose own columns come first is not copied");

check_log($node);
$node->stop;
done_testing();
