# Applications' tests: the option "test" of queen.worker_take and queen.run_handlers.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Queen;
use Test::More;

# A background process would get the committed messages first. The buffer is small, so that it spills.
my $node = new_node('test_mode', settings => "queen.handlers = off\nqueen.push_buffer_size = 64kB\nclient_min_messages = error\n");

sub sql { return join ' ', grep { $_ ne '' } split /\n/, $node->safe_psql('postgres', $_[0]); }
sub rolled_back { return sql("BEGIN; $_[0]; ROLLBACK"); }
sub push_to { my ($log, @messages) = @_; return join '', map { "SELECT FROM queen.push('$log', '$_'); " } @messages; }
sub popped { return sql("SELECT string_agg(message::text, ',' ORDER BY msg_offset) FROM queen.pop('$_[0]', '$_[1]', max_messages => 1000, auto_ack => true)"); }

sql(q{
	CREATE FUNCTION take(q text, g text, batch int DEFAULT 1) RETURNS json LANGUAGE plpgsql AS $$
	DECLARE
		taken json := queen.worker_take(NULL, ARRAY[q], ARRAY[g], 1, NULL, jsonb_build_object('test', true, 'inline', true, 'batch_size', batch));
	BEGIN
		ASSERT json_array_length(taken -> 'problems') = 0, taken::text;
		RETURN taken -> 'deliveries' -> 0;
	END $$;
	CREATE FUNCTION report(d json, outcome text, more jsonb DEFAULT '{}') RETURNS text LANGUAGE sql AS $$
		SELECT queen.worker_report(NULL, jsonb_build_array(jsonb_strip_nulls(jsonb_build_object('lease', d -> 'lease', 'id', d -> 'id', 'outcome', outcome)) || more)::json)
			-> 'answers' -> 0 ->> 'status'
	$$;
	-- Complete all messages as a test helper does, and list them. A later attempt has its number.
	CREATE FUNCTION run(q text, g text DEFAULT NULL) RETURNS text LANGUAGE plpgsql AS $$
	DECLARE
		d json;
		seen text[];
	BEGIN
		LOOP
			d := take(q, g);
			EXIT WHEN d IS NULL;
			seen := seen || concat(coalesce(d ->> 'message', d -> 'messages' ->> 0), '#' || nullif(d ->> 'attempt', '1'));
			ASSERT report(d, 'complete') = 'done';
		END LOOP;
		RETURN coalesce(array_to_string(seen, ','), 'none');
	END $$;
	CREATE TABLE seen (n serial, message jsonb);
	CREATE FUNCTION note(message jsonb) RETURNS void LANGUAGE sql AS $$ INSERT INTO seen (message) VALUES (message) $$});

like(($node->psql('postgres', q{SELECT queen.worker_take(gen_random_uuid(), '{q}', options => '{"test": true}')}))[2],
	qr/option "test" needs a null worker/, 'a real worker cannot pass the option');

# rates
sql(q{SELECT queen.create_queue('rated', 'work', '{"rate_limit": 3, "rate_interval": "1 day", "rate_limit_per_key": 1, "rate_interval_per_key": "1 day"}')});
my $four = q{SELECT FROM queen.enqueue_batch('rated', '[1, 2, 3, 4]', key => 'a')};
is(rolled_back("$four; SELECT run('rated')"), '1,2,3,4', 'rates are not checked');
is(sql("$four; SELECT message FROM queen.dequeue('rated', 10, '1 h'); SELECT count(*) FROM queen.dequeue('rated')"), '1 0', 'and have counted nothing');
is(rolled_back("SELECT run('rated')"), '2,3,4', 'a test gets the jobs of a key that others have found at its rate') for 1 .. 2;
is(rolled_back("SELECT take('rated', NULL) ->> 'message'; SELECT count(*) FROM queen.dequeue('rated')"), '2 0', 'other calls in its transaction obey rates');
sql(q{SELECT queen.configure('rated', '{"max_in_flight_per_key": 1}')});
is(rolled_back("SELECT run('rated')"), 'none', 'concurrency limits apply');

sql(q{SELECT queen.create_queue('rated log', 'log', '{"rate_limit": 2, "rate_interval": "1 day"}'), queen.subscribe('rated log', 'g');} . push_to('rated log', 1 .. 3));
is(popped('rated log', 'g'), '1,2', 'a log reaches its rate');
is(rolled_back("SELECT take('rated log', 'g', 10) ->> 'messages'"), '[3]', 'which does not stop a test');
is(popped('rated log', 'g'), '', 'nor does the unused part of its batch give anything back');

# what else a rollback leaves in shared memory
sql(q{SELECT queen.create_queue('kept', 'work', '{"retry_delay": "1 h"}'), queen.enqueue_batch('kept', '[1, 2]')});
is(rolled_back("SELECT run('kept')"), '1,2', 'committed jobs are delivered to each test') for 1 .. 2;
is(rolled_back("SELECT attempt FROM queen.dequeue('kept')"), '1', 'and have lost no attempt');
is(rolled_back("SELECT run('kept')"), '1,2', 'a test ignores the rollbacks of others');

sql(q{SELECT queen.create_queue('keys', 'work')});
my $keyed = q{SELECT FROM queen.enqueue_batch('keys', '[1, 2, 3, 4]', keys => '["a", "a", "b", "c"]')};
my $order = rolled_back("$keyed; SELECT run('keys')");
like($order, qr/,2$/, 'keys take turns');
is(rolled_back("SAVEPOINT t; $keyed; SELECT FROM take('keys', NULL); ROLLBACK TO t; $keyed; SELECT run('keys')"), $order, 'in the same order in each test');

# events
is(rolled_back("SELECT run('new', 'g');" . push_to('new', 1, 2) . "SELECT run('new', 'g');" . push_to('new', 3) . "SELECT run('new', 'g'), run('new', 'h')"),
	'none 1,2 3|1,2,3', 'each group gets the pushes once, although neither it nor the log existed');
is(sql("SELECT count(*) FROM queen.describe_queues() WHERE queue = 'new'"), 0, 'the rollback leaves nothing');

sql(q{SELECT queen.create_queue('log', 'log', '{"retry_delay": 0}'), queen.subscribe('log', 'g'), queen.subscribe('log', 'other');} . push_to('log', 0));
is(rolled_back(push_to('log', 1) . "SELECT run('log', 'g')"), '0,1', 'committed events come first') for 1 .. 2;
is(popped('log', 'g'), '0', 'and are still there');
is(rolled_back(push_to('log', 1 .. 4) . q{
	SELECT queen.ack((take('log', 'g') ->> 'lease')::uuid);
	SELECT report(take('log', 'g'), 'fail', '{"error": "no"}'), report(take('log', 'g'), 'retry', '{"error": "later"}');
	SELECT run('log', 'g'); SELECT message FROM queen.search_dead('log')}), '1 dead|retrying 3#2,4 2', 'they can be acknowledged, buried and retried');
is(rolled_back(q{SELECT FROM unnest('{2, 1, 3}'::text[]) p, queen.push('log', p::jsonb, p); SELECT run('log', 'g')}),
	'1,2,3', 'partitions have a fixed order') for 1 .. 2;

is(sql('BEGIN;' . push_to('log', 1) . 'SAVEPOINT s;' . push_to('log', 2) . "SELECT run('log', 'g'); ROLLBACK TO s;" . push_to('log', 3)
	. "SAVEPOINT s; SELECT run('log', 'g'); RELEASE s;" . push_to('log', 4) . "SAVEPOINT s; SELECT run('log', 'g'); ROLLBACK TO s;"
	. push_to('log', 5) . push_to('beside', 6) . 'COMMIT'), '1,2 1,3 4', 'a rollback to a savepoint undoes later pushes and deliveries');
is(popped('log', 'other'), '0,1,3,4,5', 'a commit loses, repeats and reorders nothing');
is(popped('log', 'g'), '4,5', 'and keeps what the test has completed');
is(popped('beside', 'g'), '6', 'other logs are written, too');

my $large = "SELECT FROM generate_series(1, 100) n, queen.push('large', to_jsonb(n), headers => jsonb_build_object('pad', repeat('x', 2000)))";
my $hundred = join ',', 1 .. 100;
is(sql("BEGIN; $large; SAVEPOINT s; $large; SELECT run('large', 'g'); ROLLBACK TO s; SELECT run('large', 'g'); $large; COMMIT"),
	"$hundred,$hundred $hundred", 'the same with a buffer that has spilled');
is(sql("SELECT FROM queen.subscribe('large', 'late')") . popped('large', 'late'), "$hundred,$hundred", 'and its commit');

my $once = "SELECT FROM queen.push('log', '7', dedup_key => 'k');";
is(sql("BEGIN; $once SELECT run('log', 'g'); $once SELECT run('log', 'g'); COMMIT") . ' ' . popped('log', 'other'), '7 none 7', 'a dedup_key holds across takes');

sql(q{CREATE TABLE orders (id int PRIMARY KEY); SELECT queen.declare_capture('orders', 'changes')});
like(rolled_back("INSERT INTO orders VALUES (17); SELECT run('changes', 'g')"), qr/"id": ?17/, 'a capture is delivered');

# other sessions
my ($first, $second) = (background($node), background($node));
is($first->query_safe('BEGIN;' . push_to('log', 8) . "SELECT run('log', 'g')") =~ s/\s//gr, '8', 'a test is under way');
sql(push_to('log', 9));
$second->query_until(qr/sent/, "\\echo sent\nBEGIN;" . push_to('log', 10) . "SELECT run('log', 'g'); ROLLBACK;\n");
wait_for_sql($node, "SELECT count(*) = 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted", 'a second test waits');
$first->query_safe('ROLLBACK');
is($second->query('') =~ s/\s//gr, '9,10', 'and then gets its own push');
$_->quit for $first, $second;
wait_until(sub { popped('log', 'other') eq '9' }, 'others get only what was committed');

# handlers
sql(q{SELECT queen.declare_handler('events', 'note(jsonb)', 'g'), queen.create_queue('jobs', 'work', '{"rate_limit": 1, "rate_interval": "1 day"}');
	CREATE FUNCTION announce(job jsonb) RETURNS void LANGUAGE sql AS $$ SELECT FROM queen.push('events', job) $$;
	SELECT queen.declare_handler('jobs', 'announce(jsonb)')});
my $chain = "SELECT FROM queen.enqueue_batch('jobs', '[1, 2]'); CALL queen.run_handlers(); SELECT string_agg(message::text, ',' ORDER BY n) FROM seen";
is(rolled_back($chain =~ s/run_handlers\(/run_handlers(options => '{"test": true}'/r), '4|0 1,2', 'in a test, handlers ignore rates and get the pushes') for 1 .. 2;
is(sql("BEGIN; $chain; COMMIT"), '1|0', 'a transaction block alone is no test');

sub warnings_of { return ($node->psql('postgres', "SET client_min_messages = warning; BEGIN; $_[0]; ROLLBACK"))[2]; }
my $as_test = q{CALL queen.run_handlers(options => '{"test": true}');};
is(warnings_of(push_to('events', 1) . $as_test . push_to('beside', 2) . 'CALL queen.run_handlers()'), '', 'a push that a test has written is not pending');
like(warnings_of(push_to('events', 1) . $as_test . push_to('events', 2) . 'CALL queen.run_handlers()'), qr/was not handled/, 'a later one is');

# rights
sql(q{CREATE ROLE app LOGIN; SELECT queen.grant_producer('app'), queen.grant_consumer('app'), queen.grant_handlers('app'), queen.grant_admin('app', 'own');
	SELECT queen.create_queue(q, 'work', '{"rate_limit": 1, "rate_interval": "1 day"}'), queen.enqueue_batch(q, '[1, 2, 3]') FROM unnest('{own, foreign, handled}'::text[]) q;
	SELECT queen.create_queue('free', 'work'), queen.enqueue('free', '1'), queen.create_queue('shared', 'log'), queen.subscribe('shared', 'g');
	GRANT CREATE ON SCHEMA public TO app});

sub as_app
{
	my (undef, $out, $err) = $node->psql('postgres', "SET client_min_messages = warning; $_[0]", extra_params => [ '-U', 'app' ]);

	return join ' ', (grep { $_ ne '' } split /\n/, $out), $err =~ /admin privilege for queue "(\w+)"/ ? "needs $1" : $err || ();
}

is(as_app("BEGIN; SELECT run('own'); ROLLBACK"), '1,2,3', 'an admin of the queue can test it');
is(as_app("SELECT run('foreign')"), '1 needs foreign', 'a consumer cannot bypass a rate');
is(as_app("SELECT run('free')"), '1', 'and gets no warning if it misses nothing');
is(as_app('BEGIN;' . push_to('shared', 1) . "SELECT run('shared', 'g'); SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND mode = 'ExclusiveLock' AND pid = pg_backend_pid(); ROLLBACK"),
	'none 0 needs shared', 'nor can it write its pushes early');
as_app(q{CREATE FUNCTION drain(job jsonb) RETURNS void LANGUAGE plpgsql AS $$ BEGIN ASSERT NOT EXISTS (SELECT FROM queen.dequeue('foreign')); END $$;
	SELECT queen.declare_handler(q, 'drain(jsonb)') FROM unnest('{own, handled}'::text[]) q});
is(as_app(q{CALL queen.run_handlers('handled', options => '{"test": true}')}), '1|0 needs handled', 'the same holds for handlers');
is(as_app(q{CALL queen.run_handlers('own', options => '{"test": true}')}), '3|0', "and for the calls of a tested handler's function");

is(sql('SELECT count(*) FROM queen.verify()'), 0, 'the tables are sound');
check_log($node);
done_testing();
