# While a synchronous standby is away, calls and commits wait for those that wait for it, beyond queen.flush_timeout.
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

my $node = with_clock(sub { new_node('main', no_extension => 1, streaming => 1, settings => "synchronous_standby_names = away\nsynchronous_commit = local\n") });
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $impatient = "SET queen.flush_timeout = '200ms';";

sub start
{
	my $run = { err => '' };

	$run->{h} = IPC::Run::start([ 'psql', '-Xq', '-d', $node->connstr('postgres'), '-c', $_[0] ], '<', \undef, '>', \my $out, '2>', \$run->{err});
	return $run;
}

$sql->(q{
	CREATE EXTENSION queen;
	SELECT queen.enqueue(q, '0') FROM unnest('{put, take, end, purged}'::text[]) q;
	SELECT queen.push('log', '0');
	CREATE TABLE taken AS SELECT * FROM queen.dequeue('end', visibility => '1 h')});

my $open = background($node);
$open->query("BEGIN; SELECT queen.enqueue('open', '1')");
like(($node->psql('postgres', "$impatient SELECT queen.enqueue('open', '1')"))[2], qr/queen.flush_timeout/, 'without a stall, a wait times out');
$open->quit;

my $await_stalled = sub { wait_for_sql($node, "SELECT count(*) = $_[0] FROM pg_stat_activity WHERE wait_event = 'SyncRep'", 'the stall') };
my @earlier;

foreach my $n (1 .. 6)
{
	push @earlier, start("SET synchronous_commit = on; CREATE TABLE earlier_$n ()");
	$await_stalled->($n);
}

my $stalled = start(q{
	SET synchronous_commit = on;
	SELECT queen.enqueue(q, '1') FROM unnest('{put, take, end, new}'::text[]) q;
	SELECT queen.enqueue('put', '1', dedup_key => 'k'), queen.push('log', '1', dedup_key => 'k'), queen.push('log', '1', 'new'),
		queen.subscribe('log', 'new'), queen.purge_queue('purged')});
$await_stalled->(@earlier + 1);

my %calls = (
	'an enqueue' => "queen.enqueue('put', '2')",
	'a dequeue' => "queen.dequeue('take')",
	'a completion' => 'queen.complete(message_id, receipt) FROM taken',
	'an enqueue into a new queue' => "queen.enqueue('new', '2')",
	'an enqueue into a purged queue' => "queen.enqueue('purged', '2')",
	'an enqueue with the same key' => "queen.enqueue('put', '2', dedup_key => 'k')",
	'a push with the same key' => "queen.push('log', '2', dedup_key => 'k')",
	'a push into a new partition' => "queen.push('log', '2', 'new')",
	'a subscription' => "queen.subscribe('log', 'new')");
my %runs = map { $_ => start("$impatient SELECT $calls{$_}") } keys %calls;

wait_until(sub { $sql->('SELECT count(*) FROM pg_locks WHERE NOT granted') == keys %runs || slurp_file($node->logfile) =~ /ERROR.*ERROR/s }, 'all to wait');
# clients give up one by one, so that each check of the waiting calls finds another oldest commit
$sql->(q{SELECT pg_cancel_backend(pid), pg_sleep(0.06) FROM pg_stat_activity WHERE query ~ 'earlier_\d' ORDER BY query});
# this also proves that the others have waited for longer than their timeout
like(($node->psql('postgres', "$impatient SET lock_timeout = '500ms'; SELECT queen.enqueue('new', '3')"))[2], qr/ERROR/, 'lock_timeout still ends a call');
is($sql->('SELECT count(*) FROM pg_locks WHERE NOT granted'), scalar keys %runs, 'all others are still waiting');
# from here on, a slow machine could use up the timeout
stop_clock('wall');
$sql->("ALTER SYSTEM SET synchronous_standby_names = ''; SELECT pg_reload_conf()");
$_->{h}->finish foreach @earlier, $stalled, values %runs;
is($runs{$_}{err}, '', "$_ succeeds") foreach sort keys %runs;
is($sql->('SELECT * FROM queen.verify()'), '', 'the tables agree');

check_log($node);
done_testing();
