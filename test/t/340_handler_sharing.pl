# The handlers of a role and tenant share processes, and long calls leave one for short ones.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Handlers;
use Queen;
use Test::More;

my $node = handlers_node('handler_sharing');
my $once = '"max_delivery_attempts": 1';
my $pid = '"see": "pg_backend_pid()"';
my @queues = map { ("jobs$_", "log$_") } 1 .. 10;

declare($_) foreach @queues;

my $sends = join ';', map {
	sprintf q{SELECT queen.%s('%s', '{"queue": "shared", "n": 1, %s}'); DO $$ BEGIN
		WHILE (SELECT count(*) FROM effects) < %d LOOP PERFORM pg_sleep(0.002); END LOOP; END $$},
	  $_ % 2 ? 'push' : 'enqueue', $queues[ $_ % 20 ], $pid, $_ + 1
} 0 .. 99;

sql($sends);
cmp_ok(sql(q{SELECT count(DISTINCT seen) FROM effects}), '<=', 10, '100 messages for 20 handlers of one role start few processes');

my $tenant = q{SET queen.tenant = 'aaaaaaaa-0000-0000-0000-000000000000';};
my $who = q{"see": "(user, left(current_setting('queen.tenant'), 1), pg_backend_pid())"};

sql('CREATE ROLE boss LOGIN SUPERUSER');
foreach my $n (1 .. 3)
{
	sql_as($_->[0], qq{$_->[1] SELECT queen.declare_handler('$_->[0]', 'act(jsonb)'), queen.enqueue('$_->[0]', \$m\${"queue": "apart", "n": $n, $who}\$m\$)})
	  foreach [ 'app', '' ], [ 'boss', '' ], [ 'boss', $tenant ];
}
await_effects('apart', 9);
is(sql(q{SELECT count(DISTINCT substring(seen, '\w+,\w')), count(DISTINCT seen) - count(DISTINCT substring(seen, '\d+\)')) FROM effects WHERE queue = 'apart'}),
	'3|0', 'no process serves two roles or two tenants');

# Calls of one handler would meet at this lock.
my $alone = q{"see": "pg_try_advisory_xact_lock(2, 2)", "do": "SELECT pg_sleep(0.03)"};

declare('wide', handler => '"workers": 2');
declare('narrow');
sql(qq{SELECT queen.enqueue('narrow', '{"queue": "narrow", "n": 1, $alone}'), queen.enqueue('wide', '{"queue": "wide", "n": 1, "do": "SELECT pg_sleep(0.01)"}') FROM generate_series(1, 40)});
await_effects($_, 40) foreach qw(wide narrow);
is(sql(q{SELECT string_agg(DISTINCT seen, ' ') FROM effects WHERE queue = 'narrow'}), 'true', 'a handler has no more calls at once than its workers');

sql(q{CREATE FUNCTION gone(m jsonb) RETURNS text LANGUAGE sql AS 'SELECT act(m)'});
declare('barred', function => 'gone(jsonb)', queue => $once);
sql('ALTER FUNCTION gone RENAME TO away');
send_to($_, 1) foreach qw(barred jobs1);
is(await_effects('jobs1', 1) . effects('barred'), '1', 'one that cannot run does not stop the others');
sql('ALTER FUNCTION away RENAME TO gone');
is(await_effects('barred', 1), 1, 'and runs when it can');

close_gate();
send_to('jobs2', 1 .. 50, '51, "gate": 1');
at_gate();
send_to('jobs3', 1);
is(await_effects('jobs3', 1), 1, 'a call that is unexpectedly long does not keep the others waiting');

declare('nightly', queue => $once, handler => '"timeout": "30 min"');
send_to('nightly', '1, "gate": 1');
at_gate(2);
sql('CREATE SEQUENCE declared_calls; CREATE SEQUENCE undeclared_calls; GRANT ALL ON declared_calls, undeclared_calls TO app');
declare('declared', queue => $once, handler => '"timeout": "30 min"');
send_to('declared', q{1, "gate": 1, "see": "nextval('declared_calls')"});
send_to('log1', 1);
is(await_effects('log1', 1), 1, 'while long calls have all processes, and another waits, a short one gets a spare process');

declare('undeclared', queue => $once);
send_to('undeclared', q{1, "gate": 1, "see": "nextval('undeclared_calls')"});
at_gate(3);
new_role('ann');
declare('short', role => 'ann');
send_to('short', 1);
is(await_effects('short', 1), 1, 'a call that turns out long has to leave it, also to another role');
open_gate();
is(await_effects('undeclared', 1), '1=2', 'it is repeated once, and has used no attempt');
is(await_effects('declared', 1), '1=1', 'one with a long timeout has waited for its turn');
check_log($node);

done_testing();
