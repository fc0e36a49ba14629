# The right to handlers: beside the other rights, for limited roles, and what it lets a role see.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Handlers;
use Queen;
use Test::More;

my $node = handlers_node('handler_grants');
my $seen = q{SELECT string_agg(queue, ' ' ORDER BY queue) FROM queen.pg_stat_queen_handlers};
my $rights = q{SELECT string_agg(r, ' ') FROM unnest('{handlers, drop_handler, stat_handlers}'::text[]) r WHERE queen.has_right(r, %s)};

# Steps such as "+admin:a" (for queue a) and "-handlers".
sub change
{
	my ($role, $steps) = @_;

	sql($steps =~ s/([+-])(\w+):?(\w*)/sprintf "SELECT queen.%s_%s('$role'%s);", $1 eq '+' ? 'grant' : 'revoke', $2, $3 ? ", '$3'" : ''/ger . ';');
}

sql(q{CREATE ROLE ann LOGIN; CREATE ROLE bob LOGIN; CREATE ROLE watcher LOGIN IN ROLE pg_monitor;
	CREATE FUNCTION privileges(role regrole) RETURNS text RETURN (
		SELECT string_agg(name, ' ' ORDER BY name) FROM pg_shdepend, pg_describe_object(classid, objid, 0) name WHERE refobjid = role AND name !~ 'queen_roles|queue_grant');
	SET queen.tenant = 'aaaaaaaa-0000-0000-0000-000000000000'; SELECT queen.declare_handler('foreign', 'act(jsonb)')});
declare($_) foreach qw(b c);

# first, while no role is limited
change(ann => '+consumer +handlers');
sql_as('ann', q{SELECT queen.declare_handler('a', 'act(jsonb)')});
send_to('a', 1);
is(await_effects('a', 1), '1', 'a consumer with the right has handlers');
is(join('|', map { sql_as($_, $seen) } qw(ann app watcher)), 'a|a b c|a b c foreign', 'it sees its own, an admin those of its tenant, and pg_monitor all');
like(error_as('ann', "SELECT queen.$_"), qr/42501/, "it may not call $_") foreach "drop_handler('b')", "declare_handler('b', 'act(jsonb)')", 'stat_group_states()', "grant_handlers('bob')";
sql('REVOKE EXECUTE ON FUNCTION queen.declare_handler FROM ann');
is(sql_as('ann', $seen) . sql(q{SELECT array_agg(right_of) FROM queen.list_grants() WHERE role = 'ann'}), 'a{consumer,run_handlers}', 'a part of the right shows no more, and is listed');

change(ann => '+handlers -consumer +consumer:a +reader:b');
is(sql_as('ann', $seen), 'a b', 'a limited reader sees those of its queues, too');
is(sql_as('ann', sprintf $rights, $_->[0]), $_->[1], "has_right for $_->[0]")
  foreach [ "'b'", 'stat_handlers' ], [ "'c'", '' ], map { [ $_, 'handlers drop_handler stat_handlers' ] } "'a'", 'NULL';
like(error_as('ann', q{SELECT queen.declare_handler('new', 'act(jsonb)')}), qr/42501: .*may not consume/, 'the right opens no queue');
change(ann => '-handlers');
handler_is('a', q{state = 'blocked'});
like(sql(q{SELECT wait_reason FROM queen.pg_stat_queen_handlers WHERE queue = 'a'}), qr/may not have handlers/, 'revoking it blocks the handlers');

change(bob => '+admin:a');
sql('SELECT queen.update_grants()');
is(sql_as('bob', sprintf $rights, "'a'") . sql_as('bob', sprintf $rights, "'b'"), 'drop_handler stat_handlers', 'an admin lacks the right');
is(sql_as('bob', q{SELECT queen.drop_handler('a')}), 't', 'but drops the handlers of its queues');
like(error_as('bob', q{SELECT queen.drop_handler('b')}), qr/42501/, 'and no others');
like(($node->psql('postgres', "\\set VERBOSITY sqlstate\nSELECT $_"))[2], qr/22023/, "$_ is refused")
  foreach q{queen.grant_handlers('ann', '{"queue": "a"}')}, q{queen_internal.change_rights('ann', 'handlers', true, 'a')};

# Each history must end with the same grants and privileges as the plain grants after it.
foreach (
	[ '+handlers -handlers', '' ],
	[ '+admin +handlers -admin', '+handlers' ],
	[ '+handlers +admin -handlers', '+admin' ],
	[ '+admin:a +handlers -handlers', '+admin:a' ],
	[ '+admin:a +admin:b -admin:a', '+admin:b' ],
	[ '+handlers +admin:a -admin:a +consumer', '+consumer +handlers' ],
	[ '+handlers +reader -reader +consumer:a', '+consumer:a +handlers' ],
	[ '+reader +handlers -handlers', '+reader' ],
	[ '+consumer:a +handlers -handlers', '+consumer:a' ])
{
	my ($history, $plain) = @$_;

	sql('DROP OWNED BY ann, bob');
	change(ann => $history);
	change(bob => $plain);
	is( sql(q{SELECT string_agg(concat('+', right_of, ':' || queue), ' '), privileges('ann') FROM queen.list_grants() WHERE role = 'ann'}),
		"$plain|" . sql(q{SELECT privileges('bob')}), $history);
}
check_log($node);

done_testing();
