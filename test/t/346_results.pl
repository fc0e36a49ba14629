# Results beside other sessions: waiting for them, and what a locked one holds up.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Queen;
use Test::More;

my $node = new_node('results', settings => "queen.flush_timeout = 200ms\nmax_connections = 23\n");
my ($main, $other, $waiter) = map { background($node) } 1 .. 3;
my $waiter_pid = $waiter->query_safe('SELECT pg_backend_pid()');

sub sql { return $main->query_safe($_[0]); }
sub await { my ($condition) = @_; return wait_until(sub { sql("SELECT $condition") eq 't' }, $condition); }
sub writes { return '[' . join(', ', map { qq({"queue": "r", $_}) } @_) . ']'; }
sub put { return "SELECT queen.write_results('${\ writes(@_)}');"; }

sub begin_wait
{
	my ($ids, $versions) = @_;
	$waiter->query_until(qr/started\r?\n/, "\\echo started\nCALL queen.wait_results('r', '$ids', '$versions', '1 h') \\gset\n");
	await("wait_event_type = 'Extension' FROM pg_stat_activity WHERE pid = $waiter_pid");
}
sub end_wait { return $waiter->query_safe(q{SELECT string_agg(concat(r->>'id', ' ', r->>'state'), ', ') FROM json_array_elements(:'results') r}); }

sql(q{
CREATE FUNCTION state(id text, OUT state text) LANGUAGE plpgsql AS $$
DECLARE found json;
BEGIN
	CALL queen.wait_results('r', ARRAY[id], NULL, '0', NULL, found);
	state := found->0->>'state';
END $$;
CREATE FUNCTION report(VARIADIC ends text[]) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(a->>'status', ' ') FROM json_array_elements(queen.worker_report(NULL, (
		SELECT json_agg(json_build_object('id', message_id, 'lease', receipt, 'outcome', ends[2 * ordinality - 1], 'results', ends[2 * ordinality]))
		FROM queen.dequeue('jobs', cardinality(ends) / 2) WITH ORDINALITY))->'answers') a
$$});

# An UPDATE wakes nobody, so only a poll finds it. A poll may come by chance, but not each time.
my $round = 0;
ok( wait_until(sub {
			my ($parent, $silent, $awaited) = map { $_ . $round } qw(parent silent awaited);

			$round++;
			sql(put(qq("id": "$silent", "state": "completed", "value": $round)));
			begin_wait("{$parent, $silent, $awaited}", '{-1, -1, 0}');
			sql(put(qq("id": "$parent", "state": "completed")));
			sql(qq{UPDATE queen.results SET state = 'failed' WHERE value::text = '$round';} . put(qq("id": "$awaited", "state": "completed")));
			return end_wait() eq "$awaited completed";
		}, 'a wakeup'),
	'a commit wakes the waiter, which looks only at what it was told of');

begin_wait('{last}', '{0}');
is(sql("SELECT backend_xmin FROM pg_stat_activity WHERE pid = $waiter_pid"), '', 'a waiter holds no snapshot');
sql(put((map { qq("id": "$_", "state": "pending") } 1 .. 1100), '"id": "last", "state": "failed"'));
is(end_wait(), 'last failed', 'also if the transaction has written more results than it remembers');

sql(q{SELECT count(queen.enqueue('jobs', '1')) FROM generate_series(1, 3)} . ';' . put('"id": "locked", "state": "pending"'));
$other->query_safe('BEGIN;' . put('"id": "locked", "forget": true'));
my ($locked, $free) = map { writes(qq("id": "$_", "state": "completed")) } 'locked', 'free';
is(sql("SELECT report('complete', '$locked', 'extend', '$locked', 'complete', '$free'), state('free')"),
	'locked held done|completed', 'a locked result holds up only its own outcome, and no heartbeat');
my (undef, undef, $error) = $node->psql('postgres', put('"id": "locked", "state": "failed"'));
like($error, qr/could not lock a result within queen.flush_timeout/, 'a direct write gives up');
is( sql(qq{SELECT queen.cancel_job('jobs', queen.enqueue('jobs', '1', headers => '{"queen_results": ${\ writes('"id": "locked"')}}'))}),
	'cancelled', 'a cancellation does not wait for it');
await('count(*) > 0 FROM queen.job_news WHERE tries > 0');
$other->query_safe('ROLLBACK');
ok(await(q{state('locked') = 'cancelled'}), 'and ends the result when it is free');

sql(qq{SELECT queen.enqueue('purged', '1', headers => '{"queen_results": ${\ writes('"id": "purged"')}}')});
sql(q{SELECT queen.purge_queue('purged')});
ok(wait_until(sub { sql(q{CALL queen.maintain(); SELECT state('purged')}) eq 'cancelled' }, 'the cleanup'), 'so does a purge');

# Both last members end at once, and neither sees the other's row at first.
sql(put('"id": "g", "send": {"message": {}}', '"id": "g", "size": 2'));
sql('BEGIN;' . put('"id": "g", "member": "1", "state": "completed"'));
$waiter->query_until(qr/started\r?\n/,
	"SET queen.flush_timeout = 0;\n\\echo started\n" . put('"id": "g", "member": "2", "state": "completed", "send_to": "joins"') =~ s/;$/ \\gset\n/r);
await("EXISTS (SELECT FROM pg_locks WHERE pid = $waiter_pid AND NOT granted)");
sql('COMMIT');
$waiter->query_safe('SELECT');
is(sql(q{SELECT jsonb_array_length(message->'members') FROM queen.list_jobs('joins')}), 2, 'a group sends one job with all members');

my $is_low = q{count(*) FROM queen.list_problems() WHERE code = 'connections_low'};
is(sql("SELECT $is_low"), 0, 'a few connections are no problem');
my @idle = map { background($node) } 1 .. 16;
$_->query_safe('SELECT') foreach @idle;
is(sql("SELECT $is_low"), 1, 'nine tenths of those that ordinary roles may have are');
$_->quit foreach @idle;
ok(await("(SELECT $is_low) = 0"), 'until they are closed');

$_->quit foreach $main, $other, $waiter;
done_testing();
