# Statistics that outgrow what a small server has reserved, with and without dynamic shared memory.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

$KeptSession::enabled = 0;    # sessions free their entries when they end
turn_off(qw(collector));    # the test runs it by hand

my $node = with_clock(sub {
	new_node('growth', streaming => 1, settings => clock_settings()
		. "shared_buffers = 32MB\ndynamic_shared_memory_type = mmap\nautovacuum = off\nrestart_after_crash = on\nqueen.wait_poll_interval = '1 h'\n");
});
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $hint = sub { return $sql->("SELECT hint FROM queen.list_problems(max_rows => 100000) WHERE code = '$_[0]'") };
my $segments = $node->data_dir . '/pg_dynshmem';
my $shown = q{SELECT (SELECT count(DISTINCT queue) FROM queen.pg_stat_queen_queues), (SELECT count(DISTINCT consumer_group) FROM queen.pg_stat_queen_groups)};
my $collect = "SELECT FROM queen.collect(); $shown";
my $queues = q{ARRAY(SELECT 'q' || i FROM generate_series(1, 2112) i)};
my $consumers = 'SELECT count(*) FROM queen.pg_stat_queen_consumers';
my $ask = "SELECT count(*) FROM unnest($queues) q, queen.dequeue(q)";

$sql->("SELECT queen.create_queue(q, 'work') FROM unnest($queues) q; SELECT queen.subscribe('log', 'g' || i) FROM generate_series(1, 1100) i");
my @sessions = map { background($node) } 1 .. 6;
my $last = pop @sessions;

# ---- the system refuses

chmod(0500, $segments) or die $!;
is($sql->($collect), '1024|0', 'without dynamic shared memory, the reserved rows are shown');
like($hint->('incomplete_statistics'), qr{/dev/shm, or set queen.state_queues}, '... and a problem has the remedy');
$_->query_safe($ask) foreach @sessions;
is($sql->($consumers), 10000 + 5 * 16, 'the same goes for consumers');
like($hint->('incomplete_consumers'), qr{/dev/shm, or set queen.state_consumers}, '... and their problem');

advance_clock(11);
$last->query_until(qr/sent/, "\\echo sent\nSELECT 'took ' || count(queen.complete(message_id, receipt)) FROM queen.dequeue_any($queues, wait => '1 h');\n");
wait_for_sql($node, "SELECT ($consumers WHERE state = 'waiting') > 0", 'the consumer to wait');
$sql->(q{SELECT queen.enqueue('q2000', '1')});
like($last->query_until(qr/took \d/, ''), qr/took 1/, 'a consumer that was refused memory is woken');
is(scalar(() = slurp_file($node->logfile) =~ /could not enlarge the statistics/g), 3, 'the refusal is logged once each for queues, groups and consumers');

# ---- it no longer does

chmod(0700, $segments) or die $!;
is($sql->($collect), '2113|1100', 'all queues and groups are shown');
is($last->query_safe($shown), '2113|1100', '... also to an older session');
advance_clock(301);
my %older = map { $_ => 1 } glob("$segments/*");
$last->query_safe("SELECT count(*) FROM queen.dequeue_any($queues)");
my @added = grep { !$older{$_} } glob("$segments/*");
chmod(0, @added) or die 'no segment was added';
is($sql->($ask), 0, 'a consumer that cannot map the memory does without');
chmod(0600, @added) or die $!;
$_->query_safe($ask) foreach @sessions;
is($sql->($consumers), 6 * 2112, 'so are all consumers');
is($hint->('incomplete_statistics') . $hint->('incomplete_consumers'), '', 'the problems have ended');
$_->quit foreach @sessions, $last;
wait_for_sql($node, "SELECT ($consumers) = 0", 'the sessions to end');
is($sql->("$ask; $consumers"), "0\n2112", 'a new session reuses their entries');

# ---- after a crash, and on a standby

kill_and_revive($node, $sql->(q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'}));
finish_load(load($node, '-c 4 -t 2', collect => 'SELECT queen.collect(); SELECT 1 / (queues = 2113)::int FROM queen.pg_stat_queen_collector;'),
	'after a crash, several sessions enlarge the statistics at once');
is($sql->($shown), '2113|1100', '... and agree');

$node->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'base', has_streaming => 1);
$standby->start;
is($standby->safe_psql('postgres', $collect), '2113|1100', 'a standby enlarges its own');
$standby->stop;

check_log($node);
$node->stop;

IPC::Run::run([ 'postgres', '--single', '-D', $node->data_dir, 'postgres' ], \"$collect\n", \my $alone);
like($alone, qr/"2113".*"1100"/s, 'so does a server in single-user mode');

done_testing;
