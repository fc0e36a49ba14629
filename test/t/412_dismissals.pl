# A dismissal covers one subject and one cause, is listed and can be undone; and nothing harmless hides what is harmful.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use Queen;
use Test::More;

turn_off(qw(collector));    # the test runs it by hand, and fires the timers

my $node = with_clock(sub { new_node('dismissals', settings => clock_settings() . "autovacuum = off\nqueen.timers = off\nqueen.failing_after = 0\n") });

sub sql { return $node->safe_psql('postgres', $_[0]) }

# Dismissed problems are in parentheses.
sub problems
{
	my ($queue, $shown) = (@_, 'code, nullif(subject, \'\')');

	return sql(qq{SELECT FROM queen.collect();
		SELECT string_agg(format(CASE WHEN dismissed THEN '(%s)' ELSE '%s' END, concat_ws(' ', $shown)), ', ' ORDER BY dismissed, code, subject)
		FROM queen.stat_problems('$queue', options => '{"with_dismissed": true}') WHERE queue IS NOT NULL}) =~ s/^\n//r;
}

sub dismiss { return sql("SELECT queen.dismiss_problem('$_[0]', '$_[1]'" . (defined $_[2] ? ", $_[2])" : ')')) }
sub as_seen { return sql("SELECT string_agg(as_seen, ' ') FROM queen.stat_problems('$_[0]')") }

sub fail_jobs
{
	my ($queue, $type, $error) = @_;

	advance_clock(1);
	sql("SELECT queen.enqueue('$queue', '1', type => nullif('$type', '')) FROM generate_series(1, 5);
		SELECT queen.retry(message_id, receipt, '1 day', '$error') FROM queen.dequeue('$queue', 5)");
	advance_clock(1);
}

my $restore = q{options => '{"restore": true}'};

stop_clock();

# ---- job types

fail_jobs('mail', $_, 'disk full at block 7') for 'A', 'B';
is(dismiss('mail', 'failing_jobs', q{subject => 'A'}) . problems('mail'), '1failing_jobs B, (failing_jobs A)', 'one of two types is dismissed');
fail_jobs('mail', '', 'disk full');
is(problems('mail'), 'failing_jobs, failing_jobs B, (failing_jobs A)', 'a third does not bring it back');
is(dismiss('mail', 'failing_jobs', q{subject => ''}) . dismiss('mail', 'failing_jobs'), '11', 'the jobs without a type are a subject, too');
fail_jobs('mail', 'A', 'disk full at block 8');
is(sql(q{SELECT count(*) FROM queen.list_problems('mail') WHERE queue IS NOT NULL}), 0, 'the same cause stays dismissed');
fail_jobs('mail', 'A', 'relation "users" does not exist');
like(problems('mail', 'subject, detail'), qr/^A In [^(]* The last error is: relation "users" does not exist, \(/, 'another brings it back, and keeps its own quotes');
fail_jobs('mail', 'A', 'disk full at block 9');
like(problems('mail'), qr/^failing_jobs A, \(/, 'it stays while the two take turns');
fail_jobs('mail', 'A', 'relation "users" does not exist');
dismiss('mail', 'failing_jobs');
fail_jobs('mail', 'A', 'disk full at block 10');
like(problems('mail'), qr/^\(/, 'until both are dismissed');
is(sql(q{SELECT count(*), min(total), bool_and(dismissed) FROM queen.stat_problems(options => '{"only_dismissed": true}')}), '3|3|t', 'they are listed alone');
is(dismiss('mail', 'failing_jobs', "subject => 'B', $restore") . problems('mail'), '1failing_jobs B, (failing_jobs), (failing_jobs A)', 'one is restored');
is(dismiss('mail', 'failing_jobs', "subject => 'B', $restore"), 0, 'only once');

my $seen = as_seen('mail');

fail_jobs('mail', 'B', 'timeout');
is(dismiss('mail', 'failing_jobs', qq{options => '{"as_seen": "$seen"}'}), 0, 'a cause that came after the look is not dismissed');
$seen = as_seen('mail');
fail_jobs('mail', $_, 'timeout') for 'B', 'C';
is(dismiss('mail', 'failing_jobs', qq{options => '{"as_seen": "$seen"}'}), 1, 'nor is another problem');
like(problems('mail'), qr/^failing_jobs C, \(/, '... which stays');
is(sql(q{CREATE ROLE watcher IN ROLE pg_monitor; SET ROLE watcher; SELECT as_seen !~ '/' FROM queen.stat_problems('mail') WHERE subject = 'C'}), 't',
	'as_seen says nothing of an error that the role may not read');
foreach my $bad ('""', '"abc"', qq{"$seen x"}, 'null')
{
	like(($node->psql('postgres', qq{SELECT queen.dismiss_problem('mail', 'failing_jobs', options => '{"as_seen": $bad}')}))[2],
		qr/ERROR: .*as_seen.*HINT/s, 'a wrong as_seen is refused');
}

sub dismiss_as_seen { my $text = as_seen($_[0]); return dismiss(@_, qq{options => '{"as_seen": "$text"}'}) }

# One job fails with each error, in one transaction. Returns the problems.
sub fail_with
{
	my ($queue, $type, @errors) = @_;

	advance_clock(1);
	sql('BEGIN;' . join('', map { "SELECT queen.enqueue('$queue', '1', type => '$type');
		SELECT queen.retry(message_id, receipt, '1 day', nullif('$_', '')) FROM queen.dequeue('$queue');" } @errors) . 'COMMIT');
	return problems($queue);
}

fail_with('turns', 'T', ('left', 'right') x 3);
$seen = as_seen('turns');
fail_with('turns', 'T', 'left');
is(dismiss('turns', 'failing_jobs', qq{options => '{"as_seen": "$seen"}'}), 1, 'errors that take turns are dismissed as they were seen');
is(fail_with('turns', 'T', 'right', 'left'), '(failing_jobs T)', '... and stay so');
is(fail_with('turns', 'T', 'rare', 'right', 'left'), 'failing_jobs T', 'a rare one among them is news');
is(dismiss_as_seen('turns', 'failing_jobs') . fail_with('turns', 'T', ''), '1failing_jobs T', 'so is a failure without a text');
unlike(problems('turns', 'detail'), qr/left/, '... for which no older error is quoted');
is(dismiss_as_seen('turns', 'failing_jobs') . fail_with('turns', 'T', ''), '1(failing_jobs T)', '... and which is dismissed like any other');
is(scalar(grep { fail_with('turns', 'T', "no $_") eq 'failing_jobs T' && dismiss_as_seen('turns', 'failing_jobs') == 1 } 'aa' .. 'bn'), 40,
	'however many errors are dismissed, the next one shows');
sql(q{SELECT queen.enqueue('turns', '1', type => 'T') FROM generate_series(1, 2000); SELECT queen.complete(message_id, receipt) FROM queen.dequeue('turns', 1000);
	SELECT queen.complete(message_id, receipt) FROM queen.dequeue('turns', 1000)});
foreach (1 .. 5)
{
	advance_clock(60);
	fail_with('turns', 'T', ('left') x 6);
}
is(dismiss_as_seen('turns', 'failing_jobs') . fail_with('turns', 'T', 'right'), '1failing_jobs T', 'the errors of an earlier streak are not dismissed');

# ---- single jobs

sub fail_again
{
	advance_clock(2);
	sql("SELECT queen.retry(message_id, receipt, '1 s', '$_[0]') FROM queen.dequeue('hooks', 1, '1 h')");
}

sql(q{SELECT queen.enqueue('hooks', '1', type => 'Hook', max_attempts => 99)});
fail_again('HTTP 500') for 1 .. 5;
is(dismiss('hooks', 'failing_jobs') . problems('hooks'), '1(failing_jobs Hook)', 'a dismissed type stands for its jobs');
sql(q{SELECT queen.reset_state_stats('hooks')});
is(problems('hooks') . dismiss('hooks', 'jobs_keep_failing'), 'jobs_keep_failing1', 'a single job is dismissed');
fail_again('HTTP 500');
is(problems('hooks'), '(jobs_keep_failing)', 'and stays so with the same error');
fail_again('no such host');
is(problems('hooks'), 'jobs_keep_failing', 'but not with another');
advance_clock(2);
is(problems('hooks'), 'jobs_keep_failing', 'its problem lasts while its retry is due');
sql(q{SELECT queen.dequeue('hooks', 1, '6 h')});
is(problems('hooks'), 'jobs_keep_failing', '... and while it runs');
fail_jobs('hooks', 'Other', 'disk full');
is(problems('hooks') . dismiss('hooks', 'failing_jobs'), 'failing_jobs Other1', 'a failing type comes first');
is(problems('hooks'), 'jobs_keep_failing, (failing_jobs Other)', 'but its dismissal does not hide the job of another type');

sql(q{SELECT queen.enqueue('many', '1', type => 'M', max_attempts => 99) FROM generate_series(1, 1001)});
foreach (1 .. 5)
{
	advance_clock(2);
	sql(q{SELECT queen.retry(message_id, receipt, '1 s', 'away') FROM queen.dequeue('many', 1000) UNION ALL
		SELECT queen.retry(message_id, receipt, '1 s', 'away') FROM queen.dequeue('many')});
}
is(dismiss('many', 'failing_jobs') . problems('many'), '1jobs_keep_failing, (failing_jobs M)', 'a dismissed type does not stand for jobs whose errors were not read');

# ---- hung jobs and open transactions

my $hang = q{SELECT queen.enqueue('hung', '1', type => 'H'); SELECT queen.dequeue('hung', 1, '6 h')};

sql(q{SELECT queen.enqueue('hung', '1', type => 'H') FROM generate_series(1, 200); SELECT queen.complete(message_id, receipt) FROM queen.dequeue('hung', 200)});
foreach (1 .. 2)
{
	sql($hang);
	advance_clock(90);
}
is(problems('hung') . dismiss('hung', 'long_running') . problems('hung'), 'long_running1(long_running)', 'a hung job is dismissed');
advance_clock(90);
is(problems('hung'), 'long_running', 'but not one that was running then, and hangs now');

my @sessions = map { background($node) } 1 .. 2;

sql(q{SELECT queen.enqueue_batch('open', '[1, 2]')});
foreach my $session (@sessions)
{
	$session->query_safe(q{BEGIN; SELECT queen.dequeue('open', 1, '1 h')});
	advance_clock(360);
}
like(problems('open') . dismiss('open', 'open_transaction') . problems('open'), qr/1.*\(open_transaction\)/, 'an open transaction is dismissed');
advance_clock(360);
like(problems('open'), qr/(?<!\()open_transaction/, 'but not one that has become old since');
$_->quit foreach @sessions;

# ---- an event that always fails

sql(q{SELECT queen.create_queue('orders', 'log', '{"retry_delay": "5 min", "max_deliveries": 100}'), queen.subscribe('orders', 'books'), queen.push('orders', '1');
	CREATE TABLE held AS SELECT lease FROM queen.pop('orders', 'books')});

my @states;

foreach my $round (1 .. 3)
{
	sql(q{SELECT queen.nack(lease, delay => '5 min', error => 'no such column') FROM held; TRUNCATE held});
	foreach my $seconds (0, 270, 31)
	{
		advance_clock($seconds);
		push @states, problems('orders');
	}
	sql(q{INSERT INTO held SELECT lease FROM queen.pop('orders', 'books')});
	push @states, problems('orders');
}
is(scalar(grep { /^blocked_partitions/ } @states), 12, 'a blocked partition is a problem before, at and during each retry');
is(dismiss('orders', 'blocked_partitions') . problems('orders'), '1(blocked_partitions)', 'it is dismissed');
sql(q{SELECT queen.nack(lease, delay => '5 min', error => 'division by zero') FROM held});
is(problems('orders'), 'blocked_partitions', 'until it has another error');
sql(q{SELECT queen.retry_blocked('orders', 'books'); SELECT queen.ack(lease) FROM queen.pop('orders', 'books')});
is(problems('orders'), '', 'a success ends it');

sql(q{SELECT queen.create_queue('parts', 'log', '{"max_deliveries": 100}'), queen.subscribe('parts', 'g')});
foreach my $partition ('old', 'a', 'healthy', 'b')
{
	sql("SELECT queen.push('parts', '1', partition => '$partition')");
	advance_clock(1);
}

sub block { sql("SELECT queen.nack(lease, delay => '$_[1]', error => 'broken') FROM queen.pop('parts', 'g', partition => '$_[0]')") }

block($_, '1 h') for 'a', 'b';
problems('parts');
block('healthy', '2 s');
like(problems('parts', 'message, detail'), qr/\b2 (blocked )?partitions/, 'a passing failure between two stuck events is not stuck');
dismiss('parts', 'blocked_partitions');
sql(q{SELECT queen.skip('parts', 'g', 'a', 0)});
like(problems('parts'), qr/\(blocked_partitions\)/, 'a dismissal outlasts one of its partitions');
block('old', '1 h');
like(problems('parts'), qr/^blocked_partitions/, 'but does not cover another with an older event and the same error');

# ---- dead letters

my $bury = q{SELECT queen.fail(message_id, receipt, 'bank is away') FROM queen.dequeue('payouts')};
my $slow = background($node);

sql(q{SELECT queen.enqueue_batch('payouts', '[1, 2]')});
$slow->query_safe("BEGIN; $bury");
advance_clock(1);
sql($bury);
is(problems('payouts') . dismiss('payouts', 'new_dead_letters'), 'new_dead_letters1', 'a dead letter is dismissed');
is(problems('payouts'), '(new_dead_letters)', 'and listed');
$slow->query_safe('COMMIT');
is(problems('payouts'), 'new_dead_letters', 'an older one that was not committed then is not dismissed');
advance_clock(3600);
is(problems('payouts'), 'unseen_dead_letters', '... nor later');
is(dismiss('payouts', 'unseen_dead_letters') . dismiss('payouts', 'unseen_dead_letters', $restore) . problems('payouts'), '11unseen_dead_letters', 'letters are restored');

dismiss('payouts', 'unseen_dead_letters');
sql(q{UPDATE queen.dismissals SET code = 'unseen_dead_letters', weight = 0 WHERE code ~ '_dead_letters'});
is(problems('payouts'), '(unseen_dead_letters)', 'a dismissal as 1.4 wrote it holds');

# ---- what is no dismissal

sql(q{SELECT queen.subscribe('sales', 'slow'), queen.configure('sales', '{"retention": "1 min"}'), queen.push('sales', '1')});
advance_clock(120);
wait_until(sub { sql('CALL queen.maintain()'); sql(q{SELECT count(*) FROM queen.list_messages('sales')}) == 0 }, 'retention');
is(dismiss('sales', 'unread_deleted', $restore) . dismiss('sales', 'unread_deleted') . dismiss('sales', 'unread_deleted', $restore), '011', 'a loss is restored');
like(problems('sales', 'message'), qr/^Group "slow" of queue "sales" has lost 1 message$/, '... with its count');

# ---- cron rules

sql(q{SELECT queen.declare_queue(q, 'work') FROM unnest('{customers, reports}'::text[]) q;
	SELECT queen.declare_cron('customers', n::text, '@every 10m', '1', options => '{"skip_while": "unfinished"}') FROM generate_series(1, 1001) n;
	SELECT queen.declare_cron('reports', 'nightly', '@every 10m', '1')});
foreach (1 .. 2)
{
	advance_clock(600);
	wait_until(sub { sql(q{SELECT queen.fire_timers()}); sql(q{SELECT count(*) FROM queen.log_timers WHERE deliver_at <= now()}) == 0 }, 'the rules to fire');
}
sql(q{SELECT queen.fail(message_id, receipt, 'boom') FROM queen.dequeue('reports', 2)});
is(sql(q{SELECT count(*) FILTER (WHERE code = 'cron_runs_skipped'), count(*) FILTER (WHERE code = 'cron_run_failed') FROM queen.list_problems(max_rows => 10000)}),
	'1001|1', 'a thousand rules that skip a run do not hide one that has failed');

# ---- limits and locks

sql(q{SELECT queen.drop_queue(name) FROM queen.queues WHERE name <> 'reports'; SELECT queen.unschedule_cron('customers', n::text) FROM generate_series(1, 1001) n;
	SELECT queen.enqueue('lost' || n, '1') FROM generate_series(1, 3) n});
advance_clock(600);
sql(q{SELECT queen.collect(); SELECT queen.dismiss_problem('lost' || n, 'no_consumer') FROM generate_series(1, 2) n});
is(sql(q{SELECT queue FROM queen.stat_problems(max_rows => 1, options => '{"with_dismissed": true}')}), 'lost3', 'dismissed problems come last');
$slow->query_safe('BEGIN; REINDEX INDEX queen.cron_runs_open_idx');
is(sql(q{SET lock_timeout = '5 s'; SELECT string_agg(severity || ' ' || code, ' ') FROM queen.list_problems() WHERE code ~ 'cron|incomplete'}), 'warning incomplete_statistics', 'a table that could not be read is no good news');
$slow->query_safe(q{ROLLBACK; CREATE TABLE source (id int PRIMARY KEY); SELECT queen.declare_capture('source', 'changes')});
$slow->query_safe('BEGIN; LOCK source');
is(sql(q{SELECT severity FROM queen.list_problems() WHERE code ~ 'incomplete'}), 'warning', 'nor is a captured one');

resume_clock();    # for lock_timeout
foreach my $table ('cron_runs', 'dismissals', 'job_links')
{
	$slow->query_safe("ROLLBACK; BEGIN; LOCK queen.$table");
	is(sql(q{SET lock_timeout = '2 s'; SELECT severity FROM queen.list_problems() WHERE code ~ 'incomplete'}), 'warning', "the list does not wait for $table");
}

# ---- bounds

$slow->query_safe('ROLLBACK');
sql(q{INSERT INTO queen.job_links SELECT queue_id, gen_random_uuid(), 'needs', gen_random_uuid(), queue_id, now(), true
	FROM queen.queues, generate_series(1, 100001) WHERE name = 'reports'});
like(sql(q{SELECT detail FROM queen.list_problems() WHERE code ~ 'incomplete'}), qr/^Too many jobs have needed/, 'the search for jobs that are held up has an end');
sql(q{TRUNCATE queen.job_links; SELECT queen.declare_cron('reports', n::text, '@every 1h', '1'), queen.pause_cron('reports', n::text) FROM generate_series(1, 20001) n});
like(sql(q{SELECT detail FROM queen.list_problems() WHERE code ~ 'incomplete'}), qr/^Too many cron rules/, 'and so has that among cron rules');
$slow->quit;

check_log($node);
$node->stop;
done_testing();
