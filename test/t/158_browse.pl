# list_messages, list_partitions and follow beside other transactions, after a restart and on a standby; what they cost.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

$KeptSession::enabled = 0;    # a follower must need nothing of its last connection

my $node = new_node('primary', streaming => 1, settings => "max_prepared_transactions = 10\nautovacuum = off\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };

# One call of a follower {queue, after}, on a new connection. Returns its messages, and "missed" if it says so.
sub follow
{
	my ($server, $follower, $max_rows, $max_examined) = @_;
	my @rows = map { [ split /\|/ ] } split /\n/, $server->safe_psql('postgres', qq{
		SET client_min_messages = error;
		SELECT partition || '=' || message, missed, resume_after
		FROM queen.follow('$follower->{queue}', after => '$follower->{after}', max_rows => @{[ $max_rows // 1000 ]},
			max_examined => @{[ $max_examined // 2000000 ]})});
	my $end = pop @rows;

	$follower->{after} = $end->[2];
	return join ' ', map({ $_->[0] } @rows), $end->[1] eq 't' ? 'missed' : ();
}

# The index scans of segments and partitions that a query needs.
sub scans
{
	return $sql->(qq{
		BEGIN;
		DO \$\$ BEGIN PERFORM FROM $_[0]; END \$\$;
		SELECT sum(idx_scan + idx_tup_fetch) FROM pg_stat_xact_all_tables WHERE relname IN ('log_segments', 'log_partitions')});
}

sub last_messages { return $sql->("SELECT string_agg(partition || '=' || message, ' ') FROM queen.list_messages('wide', $_[0])") }

$sql->(q{SELECT count(queen.push('wide', '0', 'p' || p)) FROM generate_series(1, 2000) p});
my $follower = { queue => 'wide', after => 'now' };
is(follow($node, $follower), '', 'a follower begins at the present');

# ---- the cost does not depend on the number of partitions ----
$sql->(join '', map { "SELECT queen.push('wide', '1', 'p$_');" } 1 .. 30);
cmp_ok(scans("queen.list_messages('wide', 20)"), '<', 400, 'the last messages are found without reading every partition');
is(last_messages(2), 'p30=1 p29=1', '… and are the last');
cmp_ok(scans("queen.follow('wide', after => '$follower->{after}')"), '<', 400, 'a follower reads only partitions with news');
is(follow($node, $follower), join(' ', map { "p$_=1" } 1 .. 30), '… and gets them all');
cmp_ok(scans("queen.list_partitions('wide', 10, after => 'p:p5')"), '<', 50, 'a page of partitions reads only those');

# ---- commits out of order ----
$sql->(q{BEGIN; SELECT queen.push('wide', '2', p) FROM unnest('{p1, p2}'::text[]) p; PREPARE TRANSACTION 'slow'});
$sql->(q{BEGIN; SELECT queen.push('wide', '"never"', 'p3'); PREPARE TRANSACTION 'doomed'});
$sql->(q{SELECT queen.push('wide', '3', p) FROM unnest('{p1, p3, p4}'::text[]) p});
is(last_messages(4), 'p4=3 p3=3 p1=3 p30=1', 'a listing shows what is committed, also behind a prepared push');
is(follow($node, $follower), 'p4=3', 'a follower waits for a prepared push, in its partitions only');
$sql->(q{ROLLBACK PREPARED 'doomed'});
is(follow($node, $follower), 'p3=3', '… until it is rolled back');
$sql->(q{COMMIT PREPARED 'slow'});
is(follow($node, $follower), 'p1=2 p2=2 p1=3', '… or committed');

$sql->(q{BEGIN; SELECT queen.push_batch('wide', '[4, "gone"]', 'p5'); PREPARE TRANSACTION 'erased'});
is(follow($node, $follower), '', 'a push is under way at one call');
my $session = background($node);
$session->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
$sql->(q{COMMIT PREPARED 'erased'; CALL queen.erase('wide', partition => 'p5', containing => '"gone"')});
is(follow($node, $follower), 'p5=4', '… and its segment is rewritten before the next');
$session->query_safe(q{COMMIT; BEGIN; SELECT queen.push('wide', '"own"', 'p5'), pg_current_xact_id()});
$sql->('SELECT pg_current_xact_id()');
$follower->{after} = $session->query_safe("SELECT resume_after FROM queen.follow('wide', after => '$follower->{after}')");
$session->query_safe('COMMIT');
is(follow($node, $follower), 'p5="own"', 'a follower gets what its own transaction pushes');
$session->quit;

# ---- the push feed does not know everything ----
$sql->(q{SELECT queen.push('wide', '5', 'p6')});
$sql->(q{DO $$ BEGIN FOR i IN 1 .. 66 LOOP PERFORM queen.push('other', '0', p::text) FROM generate_series(1, 1000) p; COMMIT; END LOOP; END $$});
$sql->(q{SELECT queen.push('wide', '6', 'p7')});
is(last_messages(2), 'p7=6 p6=5', 'a listing finds what the feed has overwritten');
is(follow($node, $follower), 'p6=5 p7=6', '… and so does a follower');

$sql->(q{INSERT INTO queen.log_segments SELECT partition_id, 1, 1, clock_timestamp(), blob
	FROM queen.log_segments JOIN queen.log_partitions USING (partition_id) WHERE name = 'p100'});
is(last_messages(1), 'p100=0', 'a listing finds a segment that SQL has loaded');
is(follow($node, $follower), 'p100=0', '… and so does a follower');

$sql->(q{SELECT queen.push('wide', '7', 'p8')});
$node->restart;
$sql->(q{SELECT queen.push('wide', '8', 'p9')});
is(last_messages(2), 'p9=8 p8=7', 'a listing finds what was pushed before a restart');
is(follow($node, $follower), 'p8=7 p9=8', '… and so does a follower');

# ---- max_examined also counts partitions ----
cmp_ok(scans("queen.list_messages('wide', since => 'infinity', order_by => 'partition', max_examined => 10)"), '<', 1000,
	'a listing by partition can stop where it has found no message');

# A prepared transaction makes the next pass probe every partition.
$sql->(q{BEGIN; SELECT queen.push('wide', '"late"', 'p1000'); PREPARE TRANSACTION 'late'});
$sql->(q{SELECT queen.push('wide', '"later"', 'p1000')});
is(follow($node, $follower), '', 'a follower waits in one partition');
$sql->(q{COMMIT PREPARED 'late'});
cmp_ok(scans("queen.follow('wide', after => '$follower->{after}', max_examined => 10)"), '<', 1000, 'a follower can stop among idle partitions');
my $idle = $sql->(q{SELECT count(*) FROM queen.log_partitions p JOIN queen.log_partitions held USING (log_id)
	WHERE held.name = 'p1000' AND p.partition_id < held.partition_id AND log_id = (SELECT log_id FROM queen.queues WHERE name = 'wide')});
is(follow($node, $follower, 1000, $idle), '', '… also just before that one');
is(follow($node, $follower), 'p1000="late" p1000="later"', '… and goes on there');

# ---- under load, on the primary and on a standby ----
$sql->(q{
	SELECT count(queen.push('busy', '0', p::text)) FROM generate_series(1, 300) p;
	CREATE TABLE seen (n bigserial, partition text, msg_offset bigint);
	CREATE TABLE place AS SELECT resume_after FROM queen.follow('busy', after => 'now');
	CREATE FUNCTION step(size int) RETURNS bigint LANGUAGE sql AS $$
		WITH f AS (SELECT * FROM queen.follow('busy', after => (TABLE place), max_rows => size)),
			moved AS (UPDATE place SET resume_after = f.resume_after FROM f WHERE NOT f.missed),
			added AS (INSERT INTO seen (partition, msg_offset) SELECT partition, msg_offset FROM f WHERE missed IS NULL)
		SELECT count(message_id) FROM f
	$$});
$node->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'base', has_streaming => 1);
$standby->start;

my $remote = { queue => 'busy', after => $sql->('TABLE place') };
my %remote;
my $follow_remotely = sub {
	my @messages = split ' ', follow($standby, $remote, 3000);

	push @{ $remote{ s/=.*//r } }, $_ foreach @messages;
	return scalar @messages;
};
my @loads = (
	load($node, '-c 4', push => q{
		\set hot random(1, 2)
		\set cold random(3, 300)
		\set n random(1, 1000000)
		SELECT queen.push_batch('busy', '[:n, -:n]', p::text) FROM unnest(ARRAY[:hot, :cold]) p;}),
	load($node, '-c 1', follow => "\\set size random(1, 200)\nSELECT step(:size);"));
load_until(sub { $follow_remotely->(); $sql->('SELECT count(*) > 10000 FROM seen') eq 't' }, @loads);
finish_load($_, 'the load') foreach @loads;
1 while $sql->('SELECT step(100000)');
my $all = q{queen.list_messages('busy', 10000000, order_by => 'partition') WHERE msg_offset > 0};
is( $sql->(q{SELECT md5(string_agg(partition || ':' || msg_offset, ' ' ORDER BY partition, n)) FROM seen}),
	$sql->(qq{SELECT md5(string_agg(partition || ':' || msg_offset, ' ' ORDER BY partition, msg_offset)) FROM $all}),
	'under load, a follower gets each message once, and in order');
$node->wait_for_catchup($standby);
1 while $follow_remotely->();
ok( join(' ', map { @{ $remote{$_} } } sort { $a <=> $b } keys %remote) eq $standby->safe_psql('postgres',
		qq{SELECT string_agg(partition || '=' || message, ' ' ORDER BY partition::int, msg_offset) FROM $all}),
	'… also on a standby');

# ---- a position that this server cannot use ----
$standby->safe_psql('postgres', 'SELECT pg_wal_replay_pause()');
wait_for_sql($standby, q{SELECT pg_get_wal_replay_pause_state() = 'paused'});
$sql->(q{SELECT queen.push('wide', '9', 'p1')});
is(follow($node, $follower), 'p1=9', 'the primary goes ahead');
like(($standby->psql('postgres', "SELECT queen.follow('wide', after => '$follower->{after}')"))[2],
	qr/is ahead of this server/, 'a standby that lags refuses its position');
check_log($standby);
$standby->stop;
$sql->('VACUUM FULL queen.log_segments');
is(follow($node, $follower), 'missed', 'after a rewrite of the table, a follower is told, and gets nothing twice');

check_log($node);
$node->stop;
done_testing;
