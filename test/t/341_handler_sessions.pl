# What works in a new session works in a handler: after a migration, within a minute, and before a message is buried.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use Handlers;
use Queen;
use Test::More;

my $node = with_clock(sub { handlers_node('handler_sessions', settings => clock_settings() . "\nmax_prepared_transactions = 1") });
my $once = '"max_delivery_attempts": 1';

sql_as('app', q{
	CREATE TABLE prices (amount numeric(10, 2), cents int);
	INSERT INTO prices VALUES (0, 1);
	CREATE FUNCTION book(m jsonb) RETURNS void LANGUAGE plpgsql AS $$
	DECLARE price prices%ROWTYPE; amount prices.amount%TYPE = 2.2345;
	BEGIN
		SELECT * INTO price FROM prices;
		IF price.cents >= 0 THEN INSERT INTO effects (queue, n, seen) VALUES (m ->> 'queue', m ->> 'n', amount); END IF;
	END $$});
declare('book', function => 'book(jsonb)', queue => '"retry_delay": 3600');

my $sent = 0;

sub after
{
	my ($change, $queue, $fields) = @_;

	send_to($queue, ++$sent . ($fields // ''));
	await("EXISTS (SELECT FROM effects WHERE n = '$sent')");
	ref $change ? $change->() : sql($change);
	send_to($queue, ++$sent . ($fields // ''));
	await("EXISTS (SELECT FROM effects WHERE n = '$sent') OR EXISTS (SELECT FROM queen.list_jobs('$queue') WHERE last_error <> '')");
	return sql("SELECT seen FROM effects WHERE n = '$sent'");
}

is(after('ALTER TABLE prices ALTER cents TYPE bigint', 'book'), '2.23', 'no call fails for the former type of a column');
is(after('ALTER TABLE prices ALTER amount TYPE numeric(12, 4)', 'book'), '2.2345', 'and none rounds to it');
declare('jobs');
is(after(q{ALTER ROLE app SET work_mem = '5MB'}, 'jobs', q{, "see": "current_setting('work_mem')"}), '5MB', "a role's new setting applies at once");
is(after(q{BEGIN; ALTER ROLE app SET work_mem = '6MB'; PREPARE TRANSACTION 'm'; COMMIT PREPARED 'm'}, 'jobs', q{, "see": "current_setting('work_mem')"}),
	'6MB', 'also after a commit in two phases');

# The postmaster signals all its children before it starts a session with the new value.
my $reload = sub {
	sql(q{ALTER SYSTEM SET lock_timeout = '77s'; SELECT pg_reload_conf()});
	wait_until(sub { (PostgreSQL::Test::Utils::run_command([ 'psql', '-XAtc', 'SHOW lock_timeout', $node->connstr('postgres') ]))[0] eq '77s' }, 'the reload');
};
is(after($reload, 'jobs', q{, "see": "current_setting('lock_timeout')"}),
	'77s', 'and so does one of the server');

# Each: what there is, the variable, its value, the migration, and the value afterwards.
foreach my $case (
	[ 'a swap of schemas', 'CREATE SCHEMA live; CREATE SCHEMA next; CREATE TABLE live.t (v int); CREATE TABLE next.t (v numeric)', 'live.t.v%TYPE', '1.5',
		'ALTER SCHEMA live RENAME TO old; ALTER SCHEMA next RENAME TO live', '1.5' ],
	[ 'a domain that is created again', 'CREATE DOMAIN cents int', 'cents', '1.5', 'DROP DOMAIN cents; CREATE DOMAIN cents numeric', '1.5' ],
	[ 'a function that fits better', q{CREATE FUNCTION fit(numeric) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 1; END'}, 'int', 'fit(1)',
		'CREATE FUNCTION fit(int) RETURNS int RETURN 2', 2 ],
	[ 'a table that hides another', 'CREATE SCHEMA app; CREATE TABLE public.rates AS SELECT 1', 'int', '(TABLE rates)', 'CREATE TABLE app.rates AS SELECT 2', 2 ])
{
	my ($title, $objects, $type, $value, $migration, $expected) = @$case;

	sql("GRANT CREATE ON DATABASE postgres TO app; SET ROLE app; $objects");
	sql(qq{SET ROLE app; CREATE OR REPLACE FUNCTION public.book(m jsonb) RETURNS void LANGUAGE plpgsql AS \$\$ DECLARE v $type = $value;
		BEGIN INSERT INTO effects (queue, n, seen) VALUES (m ->> 'queue', m ->> 'n', v); END \$\$});
	is(after("SET ROLE app; $migration", 'book'), $expected, "the next call sees $title");
}

send_to('jobs', map { qq{0, "see": "pg_backend_pid()", "do": "CREATE TEMP TABLE scratch (a int); ALTER TABLE scratch ADD b int; DROP TABLE scratch"} } 1 .. 20);
await(q{count(*) = 20 FROM effects WHERE n = '0'});
cmp_ok(sql(q{SELECT count(DISTINCT seen) FROM effects WHERE n = '0'}), '<=', 3, 'temporary tables cost no new session');

# PL/pgSQL keeps the type that a record's field had in the session's first call.
sql(q{CREATE FUNCTION dynamic(m jsonb) RETURNS void LANGUAGE plpgsql AS $$
	DECLARE r record;
	BEGIN
		EXECUTE format('SELECT 1::%s AS v', m ->> 'type') INTO r;
		IF r.v = 1 THEN PERFORM act(m); END IF;
	END $$});
foreach my $queue (qw(dynamic log_dynamic))
{
	declare($queue, function => 'dynamic(jsonb)');
	send_to($queue, map { sprintf '%d, "type": "%s"', $_, $_ % 2 ? 'int' : 'bigint' } 1 .. 6);
	await("count(*) + (SELECT count(*) FROM queen.search_dead('$queue')) = 6 FROM effects WHERE queue = '$queue'");
	is(join(' ', sort split ' ', effects($queue)), '1 2 3 4 5 6', "$queue: what an earlier call has left in the session buries nothing");
}

sql('CREATE SEQUENCE calls; GRANT ALL ON calls TO app');
declare('doomed', queue => $once);
send_to('doomed', map { $_ % 2 ? $_ : qq{$_, "see": "nextval('calls')", "do": "SELECT 1 / 0"} } 1 .. 100);
await(q{count(*) = 50 FROM queen.search_dead('doomed')});
cmp_ok(sql('SELECT last_value FROM calls'), '<=', 55, 'an error that a new session has had too is believed');
is(sql(q{SELECT max(attempts) FROM queen.search_dead('doomed')}), 1, 'and the further call has used no attempt');

# Each message that is read comes after one whose setting stays behind, as an empty string.
foreach my $case ([ last => $once ], [ first => '"retry_delay": 3600' ])
{
	my ($queue, $options) = @$case;

	declare($queue, queue => $options);
	if ($queue eq 'last')
	{
		send_to($queue, q{0, "see": "'none'::int"});
		dead($queue);
	}
	send_to($queue, q{1, "do": "SET LOCAL app.user_id = 5"}, q{2, "see": "current_setting('app.user_id', true)::int"});
	await("count(*) = 2 OR EXISTS (SELECT FROM queen.list_jobs('$queue') WHERE last_error <> '' AND message ->> 'n' = '2') FROM effects WHERE queue = '$queue'");
	is(effects($queue), '1 2', "a custom setting of an earlier call costs no $queue attempt");
}

declare('currval', queue => $once);
send_to('currval', q{1, "see": "nextval('calls')"}, q{2, "see": "currval('calls')"});
like(dead('currval'), qr/^2\|1\|currval .* not yet defined/, "a call does not see an earlier one's currval");

sql(q{CREATE SEQUENCE deaths; GRANT ALL ON deaths TO app});
declare('log_fatal', queue => '"max_deliveries": "unlimited"');
send_to('log_fatal', q{1, "do": "SELECT nextval('deaths'), pg_terminate_backend(pg_backend_pid()), pg_sleep(180)"});
wait_until(sub { advance_clock(2); sql(q{SELECT count(*) FROM queen.list_blocked('log_fatal') WHERE blocked_until > now() + '11 h'}) }, 'a long delay');
is(sql('SELECT last_value FROM deaths'), 5, 'an event that keeps ending its process is left to an admin');
sql(q{SELECT queen.drop_queue('log_fatal')});

sql(q{CREATE FUNCTION forever(job queen.delivery) RETURNS uuid LANGUAGE sql AS $$ SELECT queen.enqueue(job.queue, '1') $$});
declare('endless', function => 'forever(queen.delivery)');
send_to('endless', 1);
handler_is('endless', q{state = 'running'});

my $processes = sql(q{SELECT array_agg(pid) FROM pg_stat_activity WHERE backend_type = 'queen handler'});

advance_clock(61, 'monotonic');
ok(handler_is('endless', qq{state = 'running' AND NOT pids && '$processes'}), 'a busy process is replaced after a minute');
sql(q{SELECT queen.drop_handler('endless')});

if ($node->pg_version >= 17)
{
	new_role('ann');
	declare('patient', role => 'ann', queue => $once, handler => '"timeout": "4 min"');
	declare('hasty', role => 'ann', queue => $once);
	sql(q{ALTER ROLE ann SET transaction_timeout = '1s'});
	send_to('patient', '1, "do": "SELECT pg_sleep(2)"');
	send_to('hasty', '1, "do": "SELECT pg_sleep(180)"');
	is(await_effects('patient', 1), 1, "a handler's timeout prevails over its role's transaction_timeout");
	like(dead('hasty'), qr/time limit of/, 'which is the default of the others');
}
check_log($node);

done_testing();
