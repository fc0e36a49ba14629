# Flows in queen.export_queue and queen.import_queue: what arrives and goes on, and what either of them refuses.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('flows');

sub sql { return $node->safe_psql('postgres', $_[0]); }
sub error_of { return ($node->psql('postgres', $_[0]))[2]; }
sub settle { return wait_for_sql($node, 'SELECT count(*) = 0 FROM queen.job_news', 'the news'); }
sub states { settle(); return sql("SELECT string_agg(concat(message #>> '{}', ':', state), ' ' ORDER BY message) FROM queen.list_jobs('$_[0]')"); }
sub result_of { return sql("SELECT s.result $_[2] FROM take('$_[0]') j, queen.await_step(j.id, j.receipt, '$_[1]') s"); }

sql(q{
	CREATE FUNCTION take(q text, OUT id uuid, OUT receipt uuid) LANGUAGE sql AS $$SELECT message_id, receipt FROM queen.dequeue(q, 1, '1 h')$$;
	CREATE FUNCTION id(q text, m text) RETURNS uuid RETURN (SELECT message_id FROM queen.list_jobs(q) WHERE message = to_jsonb(m));
	CREATE FUNCTION lines(q text) RETURNS jsonb[] RETURN ARRAY(SELECT queen.export_queue(q)::jsonb);
	-- a call for each line; it leaves out nulls, and corrects the counts
	CREATE FUNCTION load(q text, lines jsonb[]) RETURNS void LANGUAGE sql AS $$
		SELECT queen.import_queue(q, l::text) FROM unnest(lines) l WHERE l ->> 'type' <> 'end';
		SELECT queen.import_queue(q, jsonb_build_object('type', 'end', 'counts', jsonb_object_agg(t, n))::text)
		FROM (SELECT l ->> 'type', count(*) FROM unnest(lines) l GROUP BY 1) c (t, n) WHERE t NOT IN ('queue', 'end')$$;

	SELECT queen.enqueue_batch('q', '["approval", "sleep"]');
	-- an import would wake them for a replay if any step could
	SELECT queen.save_step(id, receipt, 'paid', '1'), queen.await_step(id, receipt, 'ok', options => '{"wake_on": "step"}') FROM take('q');
	SELECT queen.await_step(id, receipt, 'nap', '1 day', '{"sleep": true, "wake_on": "step"}') FROM take('q');
	SELECT queen.signal_job('q', queen.enqueue('q', '"timer"', delay => '1 day'), 'early', '2');
	SELECT queen.enqueue_flow('[{"queue": "q", "name": "a", "message": "a"}, {"queue": "q", "name": "b", "message": "b"},
		{"queue": "other", "name": "x", "message": "x"}, {"queue": "q", "name": "c", "needs": ["a", "b", "x"], "message": "c"},
		{"queue": "q", "needs": ["a", "c"], "message": "d"}]');
	SELECT queen.complete(id, receipt, '3') FROM take('q');
	SELECT queen.fail(id, receipt, 'no') FROM take('q')});
like(error_of("SELECT lines('$_')"), qr/while a flow links it.*of queue "q" needs job .* of queue "other".*HINT/s, "a link leaves queue $_") for qw(q other);
sql(q{SELECT queen.complete(id, receipt, '4') FROM take('other')});
my $states = states('q');
is($states, 'approval:waiting b:dead c:waiting d:waiting sleep:waiting timer:scheduled', 'the original');
sql(q{CREATE TABLE saved AS SELECT lines('q'); SELECT load('copy', lines) FROM saved});
is(states('copy'), $states, 'a copy with new ids');
is(error_of(q{SELECT count(*) FROM generate_series(1, 25) n, LATERAL (SELECT queen.export_queue('q') LIMIT n) e}), '', 'an export can stop at any line');

# which lines to change, how (NULL removes them), and the error
for (
	['"step": "ok"', 'NULL', 'which the export lacks'],
	['"step": "needs"', 'NULL', 'which the export lacks'],
	['"name": "b"', 'NULL', 'other links than'],
	['"kind": "needs"', 'NULL', 'must follow its step'],
	['"message": "b"', 'NULL', 'is needed, but'],
	['"message": "c"', q{l - 'is_needed'}, 'is needed, but'],
	['"name": "b"', q{jsonb_set(l, '{need_id}', to_jsonb(queen.enqueue('other', '1')))}, 'is needed, but'],
	['"name": "b"', q{l || '{"queue": "other"}'}, 'unknown field'],
	['"name": "b"', q{jsonb_set(l, '{need_id}', l -> 'message_id')}, 'has a cycle'],
	['"name": "a"', q{l || '{"outcome": "won"}'}, 'unknown value'],
	['"kind": "needs"', q{jsonb_set(l, '{ended}', l -> 'total')}, 'needs both outcome'],
	['"kind": "needs"', q{l || '{"kind": "signal"}'}, 'do not fit kind'],
	['"kind": "sleep"', q{l - 'deadline'}, 'needs both outcome'],
	['"step": "ok"', q{l || '{"kind": "saved"}'}, 'needs both outcome'],
	['"step": "paid"', q{l || '{"step": "ok"}'}, 'already has a step'],
	['"result": 3', q{jsonb_set(l, '{message_id}', to_jsonb(id('q', 'b')))}, 'has an end, but'],
	['"message": "sleep"', q{l || '{"run_at": "9000-01-01"}'}, 'beyond the deadline'],
	['"message": "approval"', q{l - 'awaited_step'}, 'need each other'],
	['"message": "c"', q{l - 'has_steps'}, 'do not fit the rest'])
{
	my ($which, $edit, $error) = @$_;

	like(error_of("SELECT load('bad', ARRAY(SELECT CASE WHEN l \@> '{$which}' THEN $edit ELSE l END FROM saved, unnest(lines) l))"),
		qr/ERROR:  line \d+: .*$error/, "$which: $edit");
}

sub run_to_end
{
	my ($q, $what) = @_;

	sql("SELECT queen.run_job('$q', id('$q', 'b')); SELECT queen.complete(id, receipt, '5') FROM take('$q')");
	settle();
	is(sql("SELECT jsonb_path_query_array(s.result, '\$.jobs.result'), queen.complete(id, receipt) FROM take('$q'), queen.await_step(id, receipt, 'needs') s"),
		'[3, 5, 4]|t', "$what: a retried need lets the flow go on, with all results");
	settle();
	is(result_of($q, 'needs', "-> 'completed'"), 2, "$what: to its end");
	is(sql("SELECT queen.signal_job('$q', id('$q', 'approval'), 'ok')") . result_of($q, 'paid', ''), 'signalled1', "$what: a signal, and a saved step");
	sql("SELECT queen.run_job('$q', id('$q', 'timer'))");
	is(result_of($q, 'early', ''), 2, "$what: an early signal");
}
run_to_end('copy', 'the copy');
is(states('q'), $states, 'the original has not changed');
run_to_end('q', 'the original');
sql(q{SELECT queen.purge_queue('q')});
is(sql(q{SELECT cardinality(lines('q'))}), 2, 'steps of purged jobs are not exported');
sql(q{SELECT load('q', lines) FROM saved});
settle();
is(sql(q{SELECT (lines('q'))[2:] = lines[2:] FROM saved}), 't', 'an import replaces what they have left');
run_to_end('q', 'restored');

# the pulse cannot count these ends before the export
sql(q{
	SELECT queen.enqueue_flow('[{"queue": "n", "name": "a", "message": "a"}, {"queue": "n", "needs": ["a"], "message": "b"},
		{"queue": "gone", "name": "c", "message": "c"}, {"queue": "n", "needs": ["c"], "message": "d"}]');
	BEGIN;
	SELECT queen.complete(id, receipt) FROM take('n');
	SELECT queen.drop_queue('gone');
	UPDATE saved SET lines = lines('n');
	COMMIT;
	SELECT load('n2', lines) FROM saved});
is(states('n2'), 'b:ready d:dead', 'ends that were not counted yet are counted in the copy');
sql(q{SELECT load('n3', lines('n2')); SELECT queen.run_job('n3', id('n3', 'd'))});
is(states('n3'), 'b:ready d:ready', 'a job that died of its needs can be retried in a copy');

my $reader = background($node);
sql(q{SELECT queen.signal_job('s', queen.enqueue('s', '1'), 'early')});
$reader->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
sql(q{SELECT queen.complete(id, receipt) FROM take('s')});
is($reader->query_safe(q{SELECT (lines('s'))[4] -> 'counts'}), '{"job": 1, "step": 1}', 'steps are those of the snapshot');
$reader->quit;

is(sql('SELECT * FROM queen.verify()'), '', 'verify');
check_log($node);
done_testing();
