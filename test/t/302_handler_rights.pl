# What handlers may do, with ordinary roles and two tenants.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Handlers;
use Queen;
use Test::More;

my $node = handlers_node('handler_rights');
my %tenants = (ann => 'aaaaaaaa-0000-0000-0000-000000000000', bob => 'bbbbbbbb-0000-0000-0000-000000000000');

foreach my $role (sort keys %tenants)
{
	new_role($role);
	sql("ALTER ROLE $role SET queen.tenant = '$tenants{$role}'; ALTER ROLE $role SET queen.max_queues = 1");
	declare('jobs', role => $role);
}

# Sent by a superuser. Returns what the handler saw, or its error.
sub outcome
{
	my ($role, $fields) = @_;
	my $tenant = "SET queen.tenant = '$tenants{$role}';";

	sql(qq{$tenant TRUNCATE effects; SELECT queen.delete_dead('jobs', before => 'infinity'); SELECT queen.enqueue('jobs', \$m\${$fields}\$m\$)});
	return wait_until(sub { sql("$tenant SELECT coalesce(seen, 'done') FROM effects UNION ALL SELECT error FROM queen.search_dead('jobs')") }, 'an outcome');
}

is(outcome($_, q{"see": "(session_user, current_user, current_setting('queen.tenant'))"}), "($_,$_,$tenants{$_})", "$_: a handler has its role and tenant") foreach sort keys %tenants;
like(outcome('ann', qq{"do": "$_"}), qr/permission denied/, "it cannot $_")
  foreach 'RESET ROLE; RESET SESSION AUTHORIZATION; RESET ALL; TABLE pg_authid', 'SET ROLE bob', 'SET SESSION AUTHORIZATION bob', "SET queen.tenant = '$tenants{bob}'",
  'SET queen.max_handler_timeout = 100000';
like(outcome('ann', q{"do": "SELECT queen.enqueue('second', '1')"}), qr/53400/, "its role's quotas apply");
is(sql_as('ann', q{SELECT queen.drop_handler('jobs'), queen.drop_handler('jobs')}) . sql('SELECT role_name FROM queen.pg_stat_queen_handlers'), 't|fbob', 'a tenant drops only its own');

sql(q{CREATE ROLE plain LOGIN IN ROLE pg_write_all_data; SELECT queen.grant_admin('plain'); CREATE ROLE boss LOGIN SUPERUSER; CREATE ROLE author; GRANT bob TO app;
	CREATE FUNCTION theirs(jsonb) RETURNS text LANGUAGE sql AS 'SELECT act($1)'; ALTER FUNCTION theirs OWNER TO author});
like(error_as(@$_[ 0, 1 ]), qr/42501: .*$_->[2]/, $_->[3])
  foreach [ 'plain', q{SELECT queen.declare_handler('q', 'act(jsonb)')}, 'declare_handler', 'an admin may not declare' ],
  [ 'plain', q{UPDATE queen.handlers SET role_name = 'boss'}, 'only a superuser', 'nor choose a role by writing the table' ],
  [ 'ann', q{SELECT queen.declare_handler('q', 'act(jsonb)', options => '{"role": "boss"}')}, 'as role "boss"', 'a role cannot name any other' ],
  [ 'app', q{SET ROLE bob; SELECT queen.declare_handler('q', 'act(jsonb)')}, 'tenant', 'nor one of another tenant' ],
  [ 'boss', q{SELECT queen.declare_handler('q', 'theirs(jsonb)')}, 'as a superuser', "another's function does not run as a superuser" ];

new_role('kim');
declare('other');
declare('held', role => 'kim', function => 'theirs(jsonb)', queue => '"max_delivery_attempts": 1');

sql('CREATE ROLE team ROLE kim; ALTER ROLE kim SET role = team; ALTER ROLE kim SET default_transaction_isolation = serializable');

my $sent = 0;

foreach my $case (
	[ 'ALTER FUNCTION theirs RENAME TO gone', 'ALTER FUNCTION gone RENAME TO theirs', 'function public.theirs(jsonb) does not exist' ],
	[ 'ALTER FUNCTION theirs OWNER TO ann', 'ALTER FUNCTION theirs OWNER TO author', 'has passed from role "author" to role "ann"' ],
	[ 'REVOKE ALL ON FUNCTION theirs FROM PUBLIC', 'GRANT ALL ON FUNCTION theirs TO PUBLIC', 'may not call function' ],
	[ 'ALTER ROLE kim NOLOGIN', 'ALTER ROLE kim LOGIN', 'may not log in' ],
	[ q{SELECT queen.revoke_consumer('kim')}, q{SELECT queen.grant_consumer('kim')}, 'may not consume' ],
	[ 'REVOKE ALL ON FUNCTION queen.declare_handler FROM kim', 'GRANT ALL ON FUNCTION queen.declare_handler TO kim', 'may not have handlers' ],
	[ 'DROP OWNED BY kim; DROP ROLE kim', undef, 'role "kim" does not exist' ])
{
	my ($break, $repair, $reason) = @$case;
	my $problem = q{SELECT detail FROM queen.list_problems('held') WHERE code = 'handler_blocked'};

	sql($break);
	$sent++;
	send_to($_, $sent) foreach qw(held other);
	await_effects('other', $sent);
	handler_is('held', q{state = 'blocked' AND pids = '{}'});
	like(effects('held') . '|' . sql($problem), qr/^@{[ 1 .. $sent - 1 ]}\|.*\Q$reason/, "$break: the job waits, and a problem says why");
	defined $repair ? sql($repair) : new_role('kim');
	is(await_effects('held', $sent) . sql($problem), "@{[ 1 .. $sent ]}", "$break: it has used no attempt");
}

sql('ALTER SYSTEM SET queen.handlers = off');
$node->restart;
send_to('other', 100, '101, "do": "RESET ROLE; TABLE pg_authid"');
like(error_as('boss', "$_; CALL queen.run_handlers('other')"), qr/belongs to another role/, "run_handlers runs no other role's function after $_")
  foreach 'RESET ROLE', 'SET ROLE app', 'SET SESSION AUTHORIZATION app';
is(sql_as('app', q{CALL queen.run_handlers('other')}), '1|2', 'it runs those of its own');
check_log($node);

done_testing();
