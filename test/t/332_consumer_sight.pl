# A consumer reads the lag and errors of the groups that its grants cover, and of no others.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Queen;
use Replays;
use Test::More;

my $node = new_node('sight');
my @roles = qw(of_all of_queue of_group also_reader producer);
my @functions = qw(list_groups list_blocked search_dead);

$node->safe_psql('postgres', join('', map { "CREATE ROLE $_;" } @roles, 'tenant'));

# The groups that each function shows the role, if all agree.
sub seen
{
	my ($role, $queue) = @_;
	my %answers = map { sql("SET ROLE $role; SELECT groups_in('$_', '$queue')") => 1 } @functions;

	return join(' or ', sort keys %answers);
}

use_database($node, 'postgres');
sql(q{
	CREATE FUNCTION groups_in(function text, queue text) RETURNS text LANGUAGE plpgsql AS $$
	DECLARE
		groups text;
	BEGIN
		EXECUTE format('SELECT string_agg(consumer_group, '''' ORDER BY consumer_group) FROM queen.%I($1)', function) INTO groups USING queue;
		RETURN groups;
	EXCEPTION WHEN insufficient_privilege THEN
		RETURN 'denied';
	END $$;
	SELECT queen.grant_consumer('of_all'), queen.grant_consumer('of_queue', 'a'), queen.grant_consumer('of_group', 'a', 'g'),
		queen.grant_consumer('also_reader', 'a', 'g'), queen.grant_reader('also_reader', 'b'), queen.grant_producer('producer');
	SELECT send(queue, '{100, 2}') FROM unnest('{a, b}'::text[]) queue});
for my $queue (qw(a b))
{
	for my $group (qw(h g))
	{
		drain($queue, group => $group, failing => 100, most => 1);
		sql("SELECT queen.nack(lease, delay => '1 h', error => 'stuck') FROM queen.pop('$queue', '$group')");
	}
}

is(join(', ', map { seen($_, 'a') . ' ' . seen($_, 'b') } @roles), 'gh gh, gh denied, g denied, g gh, denied denied', 'each role sees its groups');
is(sql(q{SELECT has_function_privilege('also_reader', 'queen.load_steps'::regproc, 'EXECUTE')}), 't', "a consumer that is a reader has a consumer's functions");
is(sql(q{SET ROLE of_group; SELECT cause, count FROM queen.list_dead_causes('a')}), 'bug of g|1', 'causes count only those');
is(sql(q{SET ROLE of_group; SELECT consumer_group FROM queen.list_blocked('a', 1) UNION ALL SELECT consumer_group FROM queen.search_dead('a', max_rows => 1)}),
	"g\ng", 'so does a limit');
like(warnings_of("SET ROLE of_group; SELECT queen.search_dead('a', consumer_group => '$_')"), qr/permission denied for consumer group "$_"/,
	"group $_ is refused") for 'h', 'unknown';
like(warnings_of("SET ROLE of_all; SELECT queen.$_('a', consumer_group => 'g')"), qr/permission denied for function/, "$_ stays an admin's")
  for qw(retry_dead delete_dead);
is(sql(q{SET ROLE of_group; SELECT queen.has_right('list_blocked', 'a'), queen.has_right('list_blocked', 'b'), queen.has_right('consumer', 'a'), queen.has_right('reader', 'a')}),
	't|f|t|f', 'has_right agrees');

sql(q{SELECT queen.revoke_reader('also_reader', 'b'), queen.grant_reader('of_all')});
is(seen('also_reader', 'a') . ' ' . seen('also_reader', 'b'), 'g denied', 'a consumer keeps its sight when it is no reader any more');
is(sql(q{SELECT has_function_privilege('of_all', 'queen_internal.stat_queue_states()', 'EXECUTE')}), 't', 'and gets the statistics when it becomes one');
sql(q{SELECT queen.revoke_consumer('of_all'), queen.revoke_consumer('of_group', 'a', 'g')});
is(seen('of_all', 'a') . ' ' . seen('of_group', 'a'), 'gh denied', 'a reader keeps it when it is no consumer');
sql(q{SELECT queen.revoke_reader('of_all')});
is(sql(q{SELECT count(*) FROM pg_proc, aclexplode(proacl) a WHERE a.grantee IN ('of_all'::regrole, 'of_group'::regrole)}), '0', 'nothing is left of both');

sql(q{SELECT queen.grant_consumer('tenant', consumer_group => 'g')});
is(sql(q{SET queen.tenant = '00000000-0000-0000-0000-000000000007'; SELECT queen.subscribe('a', 'g') IS NULL; SET ROLE tenant;
	SELECT lag, groups_in('search_dead', 'a'), groups_in('list_blocked', 'a') FROM queen.list_groups('a')}), "f\n0||", "another tenant sees only its own queue of that name");
sql(q{SELECT queen.enqueue('jobs', '1'); SELECT queen.fail(message_id, receipt, 'secret') FROM queen.dequeue('jobs')});
is(sql(q{SELECT count(*) FROM queen.search_dead('jobs'); SET ROLE tenant; SELECT count(*) FROM queen.search_dead('jobs')}), "1\n0", 'a grant for a group shows no dead job');

check_log($node);
done_testing();
