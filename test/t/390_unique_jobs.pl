# A dedup_key with a window of its own, among roles, after a job's death, and beside a running job.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Queen;
use Test::More;

my $node = new_node('unique_jobs');
my ($main, $other) = map { background($node) } 1 .. 2;

sub sql { return $main->query_safe($_[0]); }
sub put { my ($queue, $message, $more) = @_; return sql("SELECT queen.enqueue('$queue', '$message', dedup_key => 'k'" . ($more ? ", $more)" : ')')); }
sub jobs { return sql("SELECT string_agg(concat(message, ' ', state), ', ' ORDER BY message) FROM queen.list_jobs('$_[0]')"); }
sub end { my ($queue, $verdict) = @_; return sql("SELECT queen.$verdict(message_id, receipt) FROM queen.dequeue('$queue')"); }
sub take { return sql("SELECT format('%L, %L', message_id, receipt) FROM queen.dequeue('$_[0]', 1, '1 h')"); }
sub refusal { return sql("SELECT refusal(\$q\$$_[0]\$q\$)"); }

sub time_passes
{
	sql("UPDATE queen.job_keys SET enqueued_at = enqueued_at - interval '$_[0]'");
	sql('CALL queen.maintain()');
}
sql(q{CREATE FUNCTION refusal(statement text, OUT said text) LANGUAGE plpgsql AS $$
BEGIN EXECUTE statement; said := 'none'; EXCEPTION WHEN OTHERS THEN GET STACKED DIAGNOSTICS said = PG_EXCEPTION_DETAIL; said := SQLSTATE || ' ' || said; END $$});

for my $call (q{enqueue('typed', '1'}, q{enqueue_bytes('typed', 'x'}, q{enqueue_array('typed', '{1}'})
{
	sql("SELECT queen.$call, type => 'Mail', max_attempts => 3, key => 'ann')");
	is(sql(q{SELECT headers FROM queen.dequeue('typed')}), '{"queen_key": "ann", "queen_type": "Mail", "queen_max_attempts": 3}', "$call) sets the headers");
}

my $day = q{dedup_window => '1 day'};
for my $verdict ('complete', 'fail')
{
	my $id = put($verdict, 1, $day);
	end($verdict, $verdict);
	time_passes('23 hours');
	is(put($verdict, 2) . put($verdict, 2, $day), $id x 2, "a window outlasts $verdict and the cleanup");
	time_passes('2 hours');
	isnt(put($verdict, 3), $id, 'and ends, although a duplicate came meanwhile');
}
my $id = put('waits', 1, $day);
time_passes('2 days');
is(put('waits', 2), $id, 'a job that still waits keeps its key after the window');
put('waits', 3, $day);
end('waits', 'complete');
is(put('waits', 4), $id, 'a duplicate opens a window for the earlier job');
sql(q{SET client_min_messages = warning; SELECT max(queen.import_queue('copy', line)::text) FROM queen.export_queue('waits') line});
put('copy', 5);
is(jobs('copy'), '', 'an export keeps the window');

sql(q{CREATE ROLE ann; CREATE ROLE bob; SELECT queen.grant_producer('ann', 'shared'), queen.grant_producer('bob', 'shared')});
sql(q{SELECT queen.create_queue('shared', 'work', '{"keep_finished": "1 day"}')});
sql('SET ROLE ann');
$id = put('shared', 1, "$day, delay => '1 h'");
for my $step ("run_job('shared', '$id')", q{complete(message_id, receipt) FROM queen.dequeue('shared')}, 'status()')
{
	sql('SET ROLE ann');
	is(put('shared', 2, "delay => '1 h'"), $id, 'a producer gets the id of its own job');
	sql('SET ROLE bob');
	isnt(put('shared', 2, "delay => '1 h'"), $id, 'but not of another\'s');
	like(refusal(q{SELECT queen.enqueue('shared', '2', dedup_key => 'k', on_duplicate => 'error')}), qr/^23505 A job of another role/, 'nor in an error');
	sql("RESET ROLE; SELECT queen.$step");
}

my $retry = q{SELECT queen.retry_dead('dead', before => 'infinity'};
put('dead', 1);
end('dead', 'fail');
is(sql("$retry)"), 1, 'a dead job is retried while its key is free');
end('dead', 'fail');
time_passes('1 year');
put('dead', 2);
like(refusal("$retry)"), qr/^55000/, 'not beside a newer job with its key');
end('dead', 'complete');
time_passes('1 year');
like(refusal("$retry)"), qr/^55000/, 'nor after that is gone');
is(sql("$retry, out_of_order => true)"), 1, 'unless the call accepts it');

put('next', 1);
my $held = take('next');
sql(q{SET client_min_messages = error; SELECT queen.enqueue('next', '2', dedup_key => 'k')});
sql("SELECT queen.complete($held)");
is(jobs('next'), '', 'a duplicate of a running job is dropped, even on the connection that took that job');

$_->quit foreach $main, $other;
done_testing();
