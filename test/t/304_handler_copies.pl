# Handlers in dumps, templates and exports, and in a database that is updated.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Handlers;
use Queen;
use Test::More;
use Workers;

my $node = handlers_node('handler_copies', settings => "queen.databases = 'none'\nmax_worker_processes = 24\n");
my $dump = $node->basedir . '/dump';
my @server = ('-h', $node->host, '-p', $node->port);
my $effects = q{SELECT string_agg(queue || n, ' ' ORDER BY queue, id) FROM effects};
my $all = 'jobs1 jobs2 log1 log2';

sub in_copy { return $node->safe_psql(@_); }
sub becomes { return ok($node->poll_query_until(@_[ 0 .. 2 ]), "$_[0]: $_[3]"); }

sub serve
{
	$node->adjust_conf('postgresql.conf', 'queen.databases', "'$_[0]'");
	$node->reload;
}

# Each call takes a launch of its own, so a handler that was ready before it has had its chance.
sub let_a_handler_run
{
	in_copy('witness', q{SELECT queen.drop_queue('w'); SELECT queen.declare_handler('w', 'jsonb_typeof(jsonb)'); SELECT queen.enqueue('w', '1')});
	$node->poll_query_until('witness', q{SELECT count(*) = 0 FROM queen.list_jobs('w')}) or die 'the witness does not run';
}

sub restore
{
	my ($database, @options) = @_;

	sql("CREATE DATABASE $database");
	return IPC::Run::start([ 'pg_restore', @server, '-e', '-d', $database, @options, $dump ]);
}

# Rights are restored last, so it is a superuser's handler that could run too early. Building the index waits while role "gate" exists.
sql(q{CREATE ROLE kim LOGIN; SELECT queen.grant_consumer('kim', 'log'), queen.grant_handlers('kim'), queen.declare_handler('jobs', 'act(jsonb)');
	CREATE FUNCTION held(n integer) RETURNS integer IMMUTABLE LANGUAGE plpgsql AS $$
	BEGIN
		WHILE public.is_closed() LOOP PERFORM pg_sleep(0.02); END LOOP;
		RETURN n;
	END $$;
	CREATE FUNCTION is_closed() RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN RETURN EXISTS (SELECT FROM pg_roles WHERE rolname = 'gate'); END $$;
	CREATE TABLE slow AS SELECT 1 AS n; CREATE INDEX ON slow (held(n))});
sql_as('kim', q{SELECT queen.declare_handler('log', 'act(jsonb[])', 'g')});
send_to($_, 1, 2) foreach qw(jobs log);
$node->command_ok([ 'pg_dump', @server, '-Fc', '-f', $dump, 'postgres' ], 'a dump with handlers whose messages wait');

sql('CREATE DATABASE witness');
in_copy('witness', 'CREATE EXTENSION queen');
serve('witness');
let_a_handler_run();

foreach my $jobs (1, 3)
{
	my $database = "restored_by_$jobs";

	serve("witness, $database");
	sql('CREATE ROLE gate');

	my $restore = restore($database, "-j$jobs");

	await("count(*) FILTER (WHERE state = 'active') = 1 AND bool_or(wait_event = 'PgSleep') FROM pg_stat_activity WHERE datname = '$database' AND backend_type = 'client backend'");
	becomes($database, 'SELECT count(*) FROM queen.handlers, queen.messages', 4, 'handlers and jobs have arrived');
	come($node, $database, $database);
	let_a_handler_run() foreach 1 .. 3;
	is(in_copy($database, $effects), '', "$database: none runs during the restore");
	sql('DROP ROLE gate');
	ok($restore->finish, "$database: the restore succeeds");
	becomes($database, $effects, $all, 'they run after it');
	is(in_copy($database, 'SELECT * FROM queen.list_grants()'), sql('SELECT * FROM queen.list_grants()'), "$database: the grants are the same");
	sql("DROP DATABASE $database");
}

serve('witness, model, made');
ok(restore('quiet')->finish, 'a copy that queen.databases leaves out');
sql('CREATE DATABASE model TEMPLATE quiet IS_TEMPLATE true; CREATE DATABASE made TEMPLATE model');
becomes('made', $effects, $all, 'a database runs the handlers of its template');
nobody($node, $_, "$_ has no workers") foreach qw(quiet model);
is(in_copy($_, "SELECT DISTINCT state, ($effects) FROM queen.pg_stat_queen_handlers"), 'off|', "$_ runs none") foreach qw(quiet model);

serve('lacking');
sql('ALTER ROLE kim RENAME TO gone');
PostgreSQL::Test::Utils::append_to_file("$dump.list", (PostgreSQL::Test::Utils::run_command([ 'pg_restore', '-l', $dump ]))[0] =~ s/^.* act\(jsonb\) .*$//mr);
ok(restore('lacking', '--no-acl', '-L', "$dump.list")->finish, 'a restore without the role of one handler and the function of the other');
like(in_copy('lacking', q{SELECT detail FROM queen.list_problems() WHERE code = 'handler_blocked' ORDER BY queue}),
	qr/function public.act\(jsonb\) does not exist.*\n.*role "kim" does not exist/, 'both show as problems');
in_copy('lacking', sql(q{SELECT pg_get_functiondef('act(jsonb)'::regprocedure)})
	  . q{; CREATE ROLE kim LOGIN; GRANT ALL ON effects TO kim; SELECT queen.grant_consumer('kim'), queen.grant_handlers('kim')});
becomes('lacking', $effects, $all, 'they run once these exist');

sql("SELECT queen.import_queue('$_ imported', string_agg(line, E'\\n')) FROM queen.export_queue('$_') line") foreach qw(jobs log);
is(sql(q{SELECT count(*), count(handler) FROM queen.describe_queues() LEFT JOIN queen.pg_stat_queen_handlers USING (queue) WHERE queue ~ 'imported'}),
	'2|0', 'an export carries no handler');
check_log($node);

done_testing();
