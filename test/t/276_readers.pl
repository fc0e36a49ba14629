# The right that only reads, alone and beside the others.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(collector));    # the test runs it by hand

my $node = new_node('readers', settings => "client_min_messages = error\njit = off\n");
my $session = background($node);
sub sql { return $session->query_safe($_[0]) }
sub as_ann { return sql("SET ROLE ann; $_[0]; RESET ROLE") }

sql(q{
	CREATE ROLE ann;
	CREATE ROLE bob;
	SELECT queen.push(p || '.log', '1'), queen.enqueue(p || '.work', '1'), queen.declare_cron(p || '.log', 'k', '@yearly', '1') FROM unnest('{a, b}'::text[]) p;
	SELECT queen.subscribe(p || '.log', 'default'), queen.fail(message_id, receipt) FROM unnest('{a, b}'::text[]) p, queen.dequeue(p || '.work');
	SELECT queen.collect();
	CREATE FUNCTION outcome(statement text) RETURNS text LANGUAGE plpgsql AS $$
	BEGIN
		EXECUTE statement;
		RETURN 'ok';
	EXCEPTION WHEN OTHERS THEN
		RETURN SQLSTATE;
	END $$;
	CREATE TABLE calls AS
	SELECT proname, proargnames[1] = 'queue' AND pronargs > 0 AS has_queue, format('SELECT * FROM %s.%s(%s)', pronamespace::regnamespace, proname, (
		SELECT string_agg(quote_literal(CASE name
			WHEN 'queue' THEN CASE WHEN proname ~ 'job|key|steps' THEN '%s.work' ELSE '%s.log' END
			WHEN 'message_id' THEN '00000000-0000-7000-8000-000000000000' ELSE 'default' END), ', ' ORDER BY n)
		FROM unnest(proargnames[:pronargs]) WITH ORDINALITY a (name, n) WHERE n <= pronargs - pronargdefaults OR name = 'queue')) AS call
	FROM pg_proc WHERE pronamespace IN ('queen'::regnamespace, 'queen_internal'::regnamespace) AND prokind = 'f' AND proname IN (SELECT queen.list_reader_rights());
	GRANT SELECT ON calls TO PUBLIC;
	CREATE FUNCTION privileges(role regrole) RETURNS text RETURN (
		SELECT string_agg(name, ' ' ORDER BY name) FROM pg_shdepend, pg_describe_object(classid, objid, 0) name
		WHERE refobjid = role AND name !~ 'queen_roles|queue_grant')});

sql(q{SELECT queen.grant_reader('ann')});
is( sql(q{
		SELECT routine FROM queen.list_rights() FULL JOIN queen.list_reader_rights() r ON r = routine
		WHERE right_of <> 'public' AND has_function_privilege('ann', coalesce(to_regproc('queen.' || routine), to_regproc('queen_internal.' || routine)), 'EXECUTE') <> (r IS NOT NULL)}),
	'', 'a reader has the functions that are listed, and no others');
sql('BEGIN READ ONLY');
is(as_ann(q{SELECT count(*) > 35, string_agg(proname, ' ') FILTER (WHERE outcome(format(call, 'b')) <> 'ok') FROM calls}), 't|', 'all work in a read-only transaction');
is(sql(q{SELECT DISTINCT locktype, mode FROM pg_locks WHERE pid = pg_backend_pid() AND locktype <> 'virtualxid'}), 'relation|AccessShareLock', '... and lock nothing');
sql('COMMIT');

sql(q{SELECT queen.revoke_reader('ann'), queen.grant_reader('ann', queue_prefix => 'a.')});
is(as_ann(q{SELECT proname FROM calls WHERE outcome(format(call, 'a')) <> 'ok' OR has_queue AND outcome(format(call, 'b')) <> '42501'}), '', 'a limited reader');
is(as_ann("SELECT DISTINCT left(queue, 1) FROM queen.$_ WHERE queue IS NOT NULL"), 'a', "$_ shows it its queues")
  foreach qw{pg_stat_queen_queues pg_stat_queen_groups pg_stat_queen_job_types describe_queues() list_queue_stats() list_problems()};

sql(q{SELECT queen.grant_admin('ann', queue => 'b.work')});
is(as_ann("SELECT outcome(\$\$SELECT queen.$_\$\$)"), '42501', "an admin of another queue may not call $_")
  foreach "purge_queue('a.work')", "dequeue('a.work')", "pop('a.log')", "enqueue('a.work', '1')";
my $rights = q{SELECT string_agg(r, ' ') FROM unnest('{reader, producer, consumer, admin, search_dead, pause, verify}'::text[]) r WHERE queen.has_right(r, %s)};
is(as_ann(sprintf $rights, $_->[0]), $_->[1], "has_right for $_->[0]")
  foreach [ "'a.work'", 'reader search_dead' ], [ "'c'", '' ], map { [ $_, 'reader producer consumer admin search_dead pause' ] } "'b.work'", 'NULL';
sql('REVOKE EXECUTE ON FUNCTION queen.purge_queue FROM ann');
is(as_ann(sprintf $rights, "'b.work'"), 'reader producer consumer search_dead pause', '... with a part of a right');
is(as_ann(q{SELECT outcome($$SELECT queen.has_right('owner')$$)}), '22023', '... and an unknown one');

# Each history must end with the same grants and privileges as the plain grants after it.
foreach (
	[ '+reader -reader', '' ],
	[ '+reader +consumer -consumer', '+reader' ],
	[ '+reader +producer -producer', '+reader' ],
	[ '+consumer +producer +reader -reader', '+consumer +producer' ],
	[ '+reader +admin -admin +producer', '+producer' ],
	[ '+reader +admin:a -admin:a', '+reader' ],
	[ '+reader +admin:a -reader', '+admin:a' ],
	[ '+reader:a +reader', '+reader' ],
	[ '+reader:a +reader:b +consumer -reader:a -consumer', '+reader:b' ],
	[ '+consumer +reader:a -reader:a', '+consumer' ])
{
	my %steps = (ann => $_->[0], bob => $_->[1]);

	sql(q{SELECT queen.revoke_admin('ann'), queen.revoke_admin('bob')});
	foreach my $role (keys %steps)
	{
		sql(sprintf "SELECT queen.%s_%s('$role'%s)", $1 eq '+' ? 'grant' : 'revoke', $2, $3 ? ", '$3'" : '') while $steps{$role} =~ /([+-])(\w+):?(\w*)/g;
	}
	is( sql(q{SELECT string_agg(concat('+', right_of, ':' || queue), ' '), privileges('ann') FROM queen.list_grants() WHERE role = 'ann'}),
		"$steps{bob}|" . sql(q{SELECT privileges('bob')}), $steps{ann});
}

sql(q{SELECT queen.revoke_admin('ann'), queen.revoke_admin('bob'), queen.grant_reader('ann'), queen.grant_admin('bob')});
is(sql("SELECT outcome(\$\$SELECT queen.$_\$\$)"), '55000', "$_ is refused")
  foreach "revoke_reader('bob')", "grant_reader('bob', 'a')", "grant_reader('ann', 'a')", "revoke_reader('ann', 'a')";
sql(q{SELECT queen.revoke_consumer('bob')});
is(sql(q{SELECT has_function_privilege('bob', 'queen.peek'::regproc, 'EXECUTE')}), 'f', 'revoke_consumer still takes all of that right from an admin');
sql(q{REVOKE EXECUTE ON FUNCTION queen.export_queue FROM ann; SELECT queen.revoke_reader('ann')});
is(sql(q{SELECT privileges('ann')}), '', 'a part of the right is revoked, too');

sql(q{SELECT queen.revoke_admin('bob'), queen.grant_reader('ann'), queen.grant_reader('bob', 'a.log'); GRANT EXECUTE ON FUNCTION queen.pause TO ann});
$node->safe_psql('postgres', 'CREATE DATABASE restored');
my ($dump) = run_command([ 'pg_dump', $node->connstr('postgres') ]);
$node->safe_psql('restored', "$dump\nSELECT queen.update_grants()");
is($node->safe_psql('restored', 'SELECT role, right_of, queue FROM queen.list_grants(); SET ROLE bob; SELECT queue FROM queen.describe_queues()'),
	"ann|pause|\nann|reader|\nbob|reader|a.log\na.log", 'a dump keeps the grants');

$session->quit;
check_log($node);
$node->stop;
done_testing;
