# The shortest worker there is: pop and work in one transaction, then wait. Several of them, a service that fails twice for each partition, and a
# message that always fails: nothing is lost or done twice, the one message alone is dead in the end, and nobody spins.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('worker', settings => "queen.databases = 'postgres'\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my ($workers, $partitions, $messages) = (6, 20, 400);

$sql->(<<'SQL');
CREATE TABLE done (id int PRIMARY KEY, part int, at timestamptz DEFAULT clock_timestamp()); -- twice would be an error
-- No rollback takes back what a sequence has counted. Partition 0 has the poison instead of an outage.
DO $$ BEGIN FOR part IN 1 .. 19 LOOP EXECUTE format('CREATE SEQUENCE tries_%s', part); END LOOP; END $$;
CREATE FUNCTION work(message jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	IF (CASE WHEN message @> '{"outage": true}' THEN nextval('tries_' || (message ->> 'part')) <= 2 END) THEN
		RAISE EXCEPTION 'the service is down';
	ELSIF message ? 'poison' THEN
		RAISE EXCEPTION 'cannot work on this';
	END IF;
	INSERT INTO done VALUES ((message ->> 'id')::int, (message ->> 'part')::int);
END $$;
SQL

# Each session runs this until it is terminated.
my $round = <<'SQL';
\set idle false
BEGIN;
SELECT count(*) = 0 AS idle FROM (SELECT work(message) FROM queen.pop('jobs', 'workers', max_messages => 100, auto_ack => true) OFFSET 0) w \gset
COMMIT;
\if :idle
CALL queen.wait('jobs', 'workers', timeout => '1 h');
\endif
SQL
my $script = PostgreSQL::Test::Utils::tempdir . '/worker.sql';
append_to_file($script, $round x 5000);
my @workers = map { { h => IPC::Run::start([ 'psql', '-qXAt', '-h', $node->host, '-p', $node->port, '-d', 'postgres', '-f', $script ], '<', \undef, '>', \my $out, '2>', \my $err) } } 1 .. $workers;

sub push_some
{
	my ($from, $to, $outage) = @_;
	$sql->("SELECT count(queen.push('jobs', jsonb_build_object('id', n, 'part', n % $partitions, 'outage', $outage AND n % $partitions > 0), 'p' || n % $partitions))
		FROM generate_series($from, $to) n");
}

$sql->(q{SELECT queen.create_queue('jobs', options => '{"max_deliveries": 3, "retry_jitter": 0}')});
push_some(1, $messages / 2, 'false');
$sql->("SELECT queen.push('jobs', '{\"poison\": true}', 'p0')");
wait_for_sql($node, "SELECT count(*) = $messages / 2 FROM done", 'the first half is worked on');
my $outage = $sql->('SELECT now()');
push_some($messages / 2 + 1, $messages, 'true');

my $dead = "SELECT count(*) FROM queen.search_dead('jobs')";
wait_for_sql($node, "SELECT count(*) = $messages FROM done", 'all messages are worked on');
wait_for_sql($node, "SELECT ($dead) = 1", 'the message that always fails is dead');
is($sql->("SELECT attempts FROM queen.search_dead('jobs')"), '3', '… after max_deliveries');
is($sql->("SELECT message FROM queen.search_dead('jobs')"), '{"poison": true}', '… and it alone');
is($sql->("SELECT min(at) >= timestamptz '$outage' + interval '3 s' FROM done WHERE id > $messages / 2 AND part > 0"), 't',
	'a partition is tried again no sooner than after one second, and then after two');
is($sql->('SELECT count(*) FROM (SELECT id, lag(id) OVER (PARTITION BY part ORDER BY at) AS before FROM done) d WHERE before > id'), '0', 'each partition was worked on in its order');

# a worker that spins would not be found asleep, or only in a new call each time
my $asleep = "FROM pg_stat_activity WHERE query LIKE 'CALL queen.wait%' AND wait_event_type = 'Extension'";
ok($node->poll_query_until('postgres', "SELECT count(*) = $workers $asleep AND query_start < now() - interval '1 s'"), 'who has nothing to do sleeps');
$sql->("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query LIKE 'CALL queen.wait%'");
foreach (@workers) { $_->{h}->finish }

check_cursors($node);
check_log($node);
$node->stop;
done_testing;
