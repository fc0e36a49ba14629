# Consumers whose client dies while they wait: they take nothing, and leave without being woken.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;
use Workers;

# no session looks again by itself, and no lease ends
my $node = new_node('clients', settings => "max_connections = 250\nqueen.wait_poll_interval = '1h'\nqueen.databases = 'none'\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $asleep = "FROM pg_stat_activity WHERE wait_event_type = 'Extension' AND query LIKE '%waiter%' AND pid <> pg_backend_pid()";

# Clients that run a statement which waits.
sub waiters
{
	my ($count, $statement) = @_;
	my @waiters = map { IPC::Run::start([ 'psql', '-qXAt', '-h', $node->host, '-p', $node->port, '-d', 'postgres', '-c', "$statement /* waiter */" ], '<', \undef, '>', \my $out, '2>', \my $err) } 1 .. $count;

	wait_for_sql($node, "SELECT count(*) = $count $asleep", 'clients that wait');
	return @waiters;
}
# Until the system has closed their connections.
sub kill_all { my @clients = @_; $_->signal('KILL') foreach @clients; foreach (@clients) { eval { $_->finish } } }

$sql->("SELECT queen.create_queue('log', options => '{\"lease_time\": \"1 h\"}'), queen.subscribe('log', 'g'), queen.create_queue('work', 'work')");

my %takes = (
	'a pop' => [ "SELECT * FROM queen.pop('log', 'g', wait => '1 h')", "SELECT queen.push('log', '1')", "SELECT attempt FROM queen.pop('log', 'g', auto_ack => true)" ],
	'a pop of a partition' => [ "SELECT * FROM queen.pop('log', 'g', partition => 'p', wait => '1 h')", "SELECT queen.push('log', '1', 'p')", "SELECT attempt FROM queen.pop('log', 'g', auto_ack => true)" ],
	'a dequeue' => [ "SELECT * FROM queen.dequeue('work', wait => '1 h')", "SELECT queen.enqueue('work', '1')", "SELECT attempt FROM queen.dequeue('work')" ],
);
foreach my $name (sort keys %takes)
{
	my ($wait, $push, $take) = @{ $takes{$name} };

	# a session that is stopped finds both when it goes on: the message and the end of its client
	my @clients = waiters(5, $wait);
	my @pids = split /\n/, $sql->("SELECT pid $asleep");
	suspend(@pids);
	kill_all(@clients);
	$sql->($push);
	kill 'CONT', @pids;
	ok($node->poll_query_until('postgres', "SELECT count(*) = 0 FROM pg_stat_activity WHERE pid IN (" . join(', ', @pids) . ')'), "$name: sessions without a client leave");
	is($sql->($take), '1', '… and have taken nothing');
}

# nobody has to push for that
foreach my $wait ("SELECT * FROM queen.pop('log', 'g', wait => '1 h')", "CALL queen.wait('log', 'g', timeout => '1 h')")
{
	kill_all(waiters(3, $wait));
	ok($node->poll_query_until('postgres', "SELECT count(*) = 0 $asleep"), "$wait: leaves without news");
}

# 200 die, and messages come: the one that lives is woken for each
my $living = background($node);
my @crowd = waiters(200, "SELECT * FROM queen.pop('log', 'g', wait => '1 h')");
$living->query_until(qr/ready/, <<'SQL');
\echo ready
SET queen.hotlist_trace = 'log';
CREATE TABLE got (message jsonb);
CREATE PROCEDURE consume(n int) LANGUAGE plpgsql AS $$
BEGIN
	WHILE n > 0 LOOP
		INSERT INTO got SELECT message FROM queen.pop('log', 'g', auto_ack => true, wait => '1 h');
		n := n - (FOUND)::int;
		COMMIT;
	END LOOP;
END $$;
CALL consume(100);
SQL
wait_for_sql($node, "SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event_type = 'Extension' AND query LIKE 'CALL consume%'", 'the consumer to wait');
kill_all(@crowd);
$sql->(join('; ', map { "SELECT queen.push('log', '$_', 'p$_')" } 1 .. 100));
ok($node->poll_query_until('postgres', 'SELECT count(*) = 100 FROM got'), 'every message is delivered beside 200 clients that are killed');
like(slurp_file($node->logfile), qr/hot-list trace: queue "log": woke a waiting consumer/, 'a trace shows the wakes');
$living->quit;

check_log($node);
$node->stop;
done_testing;
