# Handlers' processes: on demand, in turns, and through deaths, restarts and a promotion.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Handlers;
use Queen;
use Test::More;

my $node = handlers_node('handler_processes', streaming => 1, settings => "queen.sleep_after = 0\nrestart_after_crash = on");
my $asleep = q{count(*) = 0 FROM pg_stat_activity WHERE backend_type IN ('queen handler', 'queen pulse', 'queen keeper')};
my $once = '"max_delivery_attempts": 1';

sub switch_handlers { sql("ALTER SYSTEM SET queen.handlers = $_[0]; SELECT pg_reload_conf()"); }

sql(q{CREATE SEQUENCE jobs MINVALUE 0; CREATE SEQUENCE log MINVALUE 0; GRANT ALL ON jobs, log TO app});
declare($_, queue => '"retry_delay": 9') foreach qw(jobs log);
await($asleep);
send_to('log', q{1, "do": "SELECT 1 / nextval('log')"});
is(await_effects('log', 1), 1, "a push wakes a sleeping database, and so does the end of a partition's delay");
send_to('jobs', q{1, "do": "SELECT 1 / nextval('jobs')"});
is(await_effects('jobs', 1), 1, 'and that of a retry');

sql(q{CREATE FUNCTION forever(job queen.delivery) RETURNS uuid LANGUAGE sql AS $$ SELECT queen.enqueue(job.queue, '1') $$});
foreach my $queue (qw(endless_1 endless_2 endless_3))
{
	declare($queue, function => 'forever(queen.delivery)', handler => '"workers": 5');
	send_to($queue, 1 .. 10);
}
new_role($_) foreach qw(ann bob);
sql_as($_, q{SELECT queen.declare_handler(user || n, 'act(jsonb)'), queen.enqueue(user || n, '{"queue": "many", "n": 1, "see": "user"}') FROM generate_series(1, 7) n}) foreach qw(app ann bob);
await_effects('many', 21);
is(sql(q{SELECT seen, count(*) FROM effects WHERE queue = 'many' GROUP BY 1 ORDER BY 1}), "ann|7\napp|7\nbob|7", 'handlers of any role take turns with endless ones');
sql("SELECT queen.drop_handler('endless_$_')") foreach 2 .. 3;
declare('endless_1', function => 'forever(queen.delivery)');
handler_is('endless_1', q{state = 'running' AND cardinality(pids) = 1});
$node->kill9;
revive($node);
is(sql(q{SELECT queen.drop_handler('endless_1')}), 't', 'a busy process does not outlive the postmaster');

close_gate();
declare('full', handler => '"workers": 8', queue => $once);
send_to('full', map { qq{$_, "gate": 1} } 1 .. 8);
at_gate(2);
declare('long', handler => '"timeout": "30 min"');
send_to('long', 1);
handler_is('long', q{state = 'waiting' AND wait_reason = 'no process is free'});
sql(q{SELECT queen.create_queue('timed', 'log'), queen.schedule('timed', 'k', '1', delay => '0.1 s')});
await(q{count(*) = 1 FROM queen.peek('timed')});
is(sql(q{SELECT sum(cardinality(pids)) FROM queen.pg_stat_queen_handlers WHERE state = 'running'}), 2, 'with stock settings, long calls get two processes, and timers go on');

switch_handlers('off');
handler_is('full', q{state = 'off' AND pids = '{}'});
is(sql(q{SELECT count(*) FROM queen.list_problems() WHERE code = 'handlers_off'}), 1, 'the switch ends their calls, and shows');
switch_handlers('on');
open_gate();
is(join(' ', sort split ' ', await_effects('full', 8)), join(' ', 1 .. 8), 'it uses no attempt');

foreach my $queue (qw(suicide log_suicide))
{
	declare($queue, function => 'act(jsonb[])');
	send_to($queue, 1, '2, "do": "SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(180)"', 3);
}
like(await_effects($_, 2) . ' ' . dead($_), qr/^(1 3|3 1) 2\|2\|/, "$_: a message that ends its process is dead after its attempts, and its batch is not") foreach qw(suicide log_suicide);
like(dead('suicide'), qr/the handler's process ended/, 'the dead letter says so');

sql(q{ALTER ROLE app SET synchronous_commit = off; ALTER SYSTEM SET wal_writer_delay = '10s'; SELECT pg_reload_conf(); GRANT pg_execute_server_program TO app});
declare('crash');
$node->psql('postgres', q{SELECT queen.enqueue('crash', '{"queue": "crash", "n": 1, "do": "COPY (SELECT) TO PROGRAM ''kill -9 $PPID''"}')});
like(dead('crash'), qr/^1\|2\|/, 'so is one that crashes the server');
is(scalar(() = PostgreSQL::Test::Utils::slurp_file($node->logfile) =~ /terminated by signal 9/g), 2, 'each crash has used an attempt, even with asynchronous commits');

declare('crash_after', queue => $once);
$node->psql('postgres', q{SELECT queen.enqueue('crash_after', jsonb_build_object('queue', 'crash_after', 'n', n,
	'do', CASE n WHEN 9 THEN 'COPY (SELECT) TO PROGRAM ''kill -9 $PPID''' ELSE 'SELECT' END)) FROM generate_series(1, 10) n});
like(dead('crash_after') . await_effects('crash_after', 9), qr/^9\|1\|.*1 2 3 4 5 6 7 8 10$/s, 'a crash amid short calls costs no other job its attempt');
is(scalar(() = PostgreSQL::Test::Utils::slurp_file($node->logfile) =~ /terminated by signal 9/g), 3, 'and uses its own');

foreach my $case ([ restart => sub { $node->restart } ], [ copy => sub { $node->safe_psql('template1', 'CREATE DATABASE copy TEMPLATE postgres') } ])
{
	my ($name, $disturb) = @$case;

	declare($name, queue => $once);
	sql("CREATE SEQUENCE $name MINVALUE 0; GRANT ALL ON $name TO app");
	send_to($name, qq{1, "do": "SELECT pg_sleep(180) WHERE nextval('$name') = 0"});
	await("is_called FROM $name");
	$disturb->();
	is(await_effects($name, 1), 1, "a call makes way for a $name of its database, and uses no attempt");
}

close_gate();
declare('failover');
send_to('failover', '1, "gate": 1');
at_gate();
$node->backup('backup');

my $standby = PostgreSQL::Test::Cluster->new('handler_standby');

$standby->init_from_backup($node, 'backup', has_streaming => 1);
$standby->start;
is($standby->safe_psql('postgres', 'SELECT DISTINCT state, wait_reason FROM queen.pg_stat_queen_handlers'), 'off|the server is a standby', 'a standby runs none');
$node->stop('immediate');
open_gate();
$standby->promote;
ok(wait_for_sql($standby, q{SELECT count(*) = 1 FROM effects WHERE queue = 'failover'}, 'the job'), 'after a promotion, it does not wait for the old lease');
check_log($standby);
check_log($node);

done_testing();
