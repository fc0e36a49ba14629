# Timers and handlers of a sleeping database get a process, although parallel queries have taken every free slot.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Handlers;
use Queen;
use Test::More;

my $node = handlers_node('sleepers', settings => "queen.sleep_after = 0\nqueen.collect_interval = 1\nmax_worker_processes = 8\nmax_wal_senders = 1\nwal_level = replica\n");
my $asleep = q{count(*) = 1 FROM pg_stat_activity WHERE backend_type ~ '^queen'};
my $parallel = q{FROM pg_stat_activity WHERE backend_type = 'parallel worker'};

sub placeholders
{
	my ($postmaster) = split /\n/, PostgreSQL::Test::Utils::slurp_file($node->data_dir . '/postmaster.pid');
	my $read = sub { open(my $file, '<', $_[0]) or return ''; return <$file> // '' };

	return grep { $read->("/proc/$_/cmdline") =~ /queen placeholder/ } split ' ', $read->("/proc/$postmaster/task/$postmaster/children");
}

sub await_placeholders
{
	my ($count) = @_;

	return wait_until(sub { sql("SELECT $asleep") eq 't' && placeholders() == $count }, "$count placeholders");
}

ok(await_placeholders(1), 'a sleeping database keeps one slot');
declare('jobs');
ok(await_placeholders(2), '... and two once it has a handler');

my @before = placeholders();
kill 'TERM', $before[0];
sql(q{SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'queen launcher'});
wait_until(sub { !kill(0, @before) }, 'the old placeholders to exit');
ok(await_placeholders(2), 'a new launcher replaces them');

sql(q{CREATE TABLE sales WITH (parallel_workers = 8) AS SELECT generate_series(1, 20000) i; ANALYZE sales;
	CREATE FUNCTION slow(int) RETURNS int PARALLEL SAFE COST 10000 LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(3600); RETURN 1; END'});
my $report = background($node);
await_placeholders(2);
$report->query_until(qr/begun/, "SET max_parallel_workers_per_gather = 8;\n\\echo begun\nSELECT sum(slow(i)) FROM sales;\n");
await("count(*) >= 4 $parallel");

send_to('jobs', 1);
sql(q{SELECT queen.enqueue('mail', '1', delay => '1s')});
is(await_effects('jobs', 1), '1', 'a handler runs beside the report');
ok(await(q{NOT EXISTS (TABLE queen.log_timers)}), '... and a timer fires');
close_gate();
send_to('jobs', '2, "gate": true');
at_gate();
sql(q{SELECT queen.enqueue('mail', '2', delay => '1s')});
ok(await(q{NOT EXISTS (TABLE queen.log_timers)}), '... also during a long call of the handler');
is(sql("SELECT count(*) $parallel"), 4, 'the report has all other slots');
open_gate();

await_effects('jobs', 2);
$node->stop;
$report->{run}->kill_kill;

$node->set_standby_mode;
$node->start;
$report = background($node);
$report->query_until(qr/begun/, "SET max_parallel_workers_per_gather = 8;\n\\echo begun\nSELECT sum(slow(i)) FROM sales;\n");
await("count(*) >= 4 $parallel");
$node->promote;
send_to('jobs', 3);
is(await_effects('jobs', 3), '1 2 3', 'a standby that serves a report has kept them for its promotion');

$node->stop;
$report->{run}->kill_kill;
check_log($node);
done_testing;
