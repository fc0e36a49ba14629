# Logical replication of a whole database, between servers that both have queues: each keeps its own, and no other table waits for them. Then an
# application moves with its messages.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $publisher = new_node('publisher', streaming => 'logical', settings => "queen.maintain_interval = 60\n");
my $subscriber = new_node('subscriber', streaming => 'logical', settings => "wal_retrieve_retry_interval = 100ms\n");
my $there = sub { return $publisher->safe_psql('postgres', $_[0]) };
my $here = sub { return $subscriber->safe_psql('postgres', $_[0]) };
my $comes = sub { ok($subscriber->poll_query_until('postgres', "SELECT count(*) = $_[0] FROM orders"), $_[1]) };

foreach my $server ($there, $here)
{
	$server->(q{
		CREATE TABLE orders (id int PRIMARY KEY);
		SELECT queen.push('shared name', '"old"'), queen.enqueue('work', '"old"');
		SELECT count(*) FROM queen.pop('shared name', auto_ack => true);
		SELECT queen.configure('work', '{"keep_finished": "1 h"}'), queen.configure_key('work', 'k', '{"max_in_flight_per_key": 1}');
	});
}
$there->('INSERT INTO orders VALUES (1); CREATE PUBLICATION p FOR ALL TABLES');
my $connection = $publisher->connstr . ' dbname=postgres';
my ($rc, $out, $notice) = $subscriber->psql('postgres', "CREATE SUBSCRIPTION s CONNECTION '$connection' PUBLICATION p");
like($notice, qr/the tables of extension queen are left out of subscription s/, 'who subscribes is told');
$comes->(1, 'a table is copied');
ok($subscriber->poll_query_until('postgres', "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel"), 'the initial copy ends');

# rows with the same keys on both sides, one of them in a transaction that stays open
my $open = background($subscriber);
$open->query("BEGIN; SELECT queen.push('shared name', '1'); SELECT count(*) FROM queen.dequeue('work')");
$here->(q{SELECT queen.push('mine', '1')});
$there->(q{
	SELECT queen.push('theirs', '1'), queen.push('shared name', '2');
	SELECT count(*) FROM queen.pop('shared name', auto_ack => true);
	SELECT queen.retry(message_id, receipt, '0') FROM queen.dequeue('work');
	SELECT queen.complete(message_id, receipt) FROM queen.dequeue('work');
	SELECT queen.configure_key('work', 'k', '{"max_in_flight_per_key": 2}');
	SELECT queen.drop_queue('work');
	TRUNCATE queen.dead_letters;
	INSERT INTO orders VALUES (2);
});
$comes->(2, 'a table of the user waits for none of that');
$open->query('COMMIT');
$open->quit;
is($here->("SELECT string_agg(queue, ', ' ORDER BY queue) FROM queen.describe_queues()"), 'mine, shared name, work', 'the subscriber has its own queues');
is($here->(q{SELECT count(*), (SELECT options -> 'max_in_flight_per_key' FROM queen.list_key_limits('work')) FROM queen.finished_jobs}), '0|1', '… history and limits');
is($here->('SELECT * FROM queen.verify()') . $there->('SELECT * FROM queen.verify()'), '', 'and all tables agree, on both');
$there->('CREATE TABLE later (id int); INSERT INTO later VALUES (1)');
$here->('CREATE TABLE later (id int)');
$subscriber->psql('postgres', 'ALTER SUBSCRIPTION s REFRESH PUBLICATION');
ok($subscriber->poll_query_until('postgres', 'SELECT count(*) = 1 FROM later'), 'a table that comes later');
is($here->("SELECT count(*) FROM pg_subscription_rel r JOIN pg_class c ON c.oid = srrelid WHERE relnamespace = 'queen'::regnamespace"), '0', '… and still none of queen');

# ---- the application moves ----

$here->('DROP SUBSCRIPTION s; DROP EXTENSION queen CASCADE; CREATE EXTENSION queen');
$there->(q{SELECT queen.enqueue('jobs', to_jsonb(n)) FROM generate_series(1, 3) n});
my $file = $publisher->basedir . '/queues.sql';
$publisher->command_ok([ 'pg_dump', '-h', $publisher->host, '-p', $publisher->port, '--data-only', '-n', 'queen', '-f', $file, 'postgres' ], 'the queues are dumped');
$subscriber->command_ok([ 'psql', '-X', '-q', '-v', 'ON_ERROR_STOP=1', '-1', '-h', $subscriber->host, '-p', $subscriber->port, '-f', $file, 'postgres' ], '… and restored');
is($here->('SELECT * FROM queen.verify()'), '', 'all is there');
$here->(q{SELECT queen.enqueue('jobs', '4')});
is($here->(q{SELECT string_agg(message::text, ' ' ORDER BY ordinality) FROM queen.dequeue('jobs', 10) WITH ORDINALITY}), '1 2 3 4', 'what is new comes last');

# ---- a subscriber of queen's own tables leaves the history to its publisher ----

$there->('CREATE PUBLICATION history FOR TABLE queen.history');
$here->("CREATE SUBSCRIPTION history CONNECTION '$connection' PUBLICATION history WITH (copy_data = false, enabled = false)");
$subscriber->poll_query_until('postgres', q{SELECT runs > 0 FROM queen.pg_stat_queen_workers WHERE task = 'throughput' AND database = 'postgres'}) or die 'no keeper';
$here->(q{SELECT queen.push('late', '1')});
$subscriber->restart;    # the keeper's last act is to record the minute
is($here->(q{SELECT coalesce(sum(added), 0) FROM queen.throughput('late')}), 0, 'a subscriber records no history');
$here->('DROP SUBSCRIPTION history');

$publisher->stop;
$subscriber->stop;
done_testing;
