# Work that does not get done is a problem until its cause ends; progress; and run times without a worker's buffer.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use AppWorkers;
use Clock;
use Queen;
use Test::More;

$KeptSession::enabled = 0;    # a session counts as a consumer until it ends

my $node = with_clock(sub { workers_node('standstill', settings => clock_settings() . "autovacuum = off\n") });

sub problems
{
	return sql('SELECT FROM queen.collect();'
		  . "SELECT string_agg(concat_ws(' ', " . ($_[1] // 'severity, code') . "), ', ') FROM queen.stat_problems('$_[0]') WHERE queue IS NOT NULL") =~ s/^\n//r;
}

sub restart
{
	resume_clock();
	$node->stop($_[0]);
	with_clock(sub { $node->start });
	stop_clock();
}

sub progress_of { return sql("SELECT (headers -> 'queen_progress') - 'at' FROM queen.list_jobs('$_[0]')") }
sub heartbeat { my ($worker, $job, %fields) = @_; return report($worker, [ map { +{ %$_, %fields } } on('extend', $job) ])->{answers} }

stop_clock();

# ---- a few jobs that keep failing, among many that succeed

sql(q{SELECT queen.enqueue('mail', '1', headers => '{"queen_type": "Mail", "queen_max_attempts": 25}')});
my $fail = q{SELECT queen.retry(message_id, receipt, '1 s', 'no such user') FROM queen.dequeue('mail');
	SELECT queen.enqueue('mail', '2', headers => '{"queen_type": "Mail"}') FROM generate_series(1, 20);
	SELECT queen.complete(message_id, receipt) FROM queen.dequeue('mail', 20)};
for (1 .. 4) { sql($fail); advance_clock(2) }
is(problems('mail'), '', 'four failures are what retries are for');
sql($fail =~ s/'1 s'/'2 days'/r);
like(problems('mail', 'severity, code, detail'), qr/^warning jobs_keep_failing Job \S+ of type "Mail" has failed 5 times.*no such user/, 'the fifth is a problem');
advance_clock(86400);
restart('immediate');
is(problems('mail'), 'warning jobs_keep_failing', 'neither a day nor a crash ends it');

# ---- a job that each deployment restarts

my $deployed = new_worker();
my $restarts = sub { report($deployed, [ on('interrupt', take($deployed, 'bills', 1)) ]) for 1 .. $_[0] };

sql(q{SELECT queen.enqueue('bills', '1', type => 'Yearly')});
$restarts->(2);
unlike(problems('bills'), qr/restarted/, 'two stops may meet any job');
$restarts->(1);

my ($bill) = take($deployed, 'bills', 1);

like(problems('bills', 'severity, code, detail'), qr/warning restarted_jobs Job \S+ of type "Yearly" was interrupted by 3 stops/, 'the third is a problem');
sql("SELECT queen.save_step('$bill->{id}', '$bill->{lease}', 'january', '1')");
unlike(problems('bills'), qr/restarted/, 'until the job gets somewhere');
sql(q{SELECT queen.drop_queue('bills')});

# ---- dead letters

sql(q{SELECT queen.run_job('mail', message_id) FROM queen.list_jobs('mail', 'retrying'); SELECT queen.fail(message_id, receipt, 'gone') FROM queen.dequeue('mail')});
is(problems('mail'), 'warning new_dead_letters', 'its death does');
advance_clock(86400);
restart('fast');
is(problems('mail'), 'notice unseen_dead_letters', 'and is not forgotten by morning');
is(sql(q{SELECT queen.dismiss_problem('mail', 'unseen_dead_letters')}) . problems('mail'), '1', 'until somebody has seen it');
restart('immediate');
is(problems('mail'), '', 'which lasts');
sql(q{SELECT queen.enqueue('mail', '3'); SELECT queen.fail(message_id, receipt, 'gone') FROM queen.dequeue('mail')});
is(problems('mail'), 'warning new_dead_letters', 'until the next one');
sql(q{SELECT queen.delete_dead('mail', before => 'infinity')});
advance_clock(3600);
is(problems('mail'), '', 'deleting them ends it, too');

# ---- a group that fails

sub block
{
	for my $delay (('1 s') x 4, '1 h')
	{
		advance_clock(2);
		sql(qq{SELECT queen.nack(lease, delay => '$delay', error => 'no such column') FROM queen.pop('orders', 'books', partition => '$_[0]')});
	}
}

sql(q{SELECT queen.create_queue('orders', 'log', '{"max_deliveries": 100}'), queen.subscribe('orders', 'books');
	SELECT queen.push('orders', '1', p) FROM unnest('{ann, bob}'::text[]) p});
block('ann');
like(problems('orders', 'code, consumer_group, detail'), qr/^blocked_partitions books .*"ann".*no such column/, 'a failing group is named with its error');
is(sql(q{SELECT queen.dismiss_problem('orders', 'blocked_partitions', 'books')}) . problems('orders'), '1', 'it is dismissed');
block('bob');
is(problems('orders'), 'warning blocked_partitions', 'until another partition blocks, even on an older event');
advance_clock(600);
is(sql(q{SELECT FROM queen.collect(); SELECT round(oldest_ready_age / 60) FROM queen.pg_stat_queen_groups}) =~ s/\n//r, 10, 'its age includes the blocked event');
sql(q{SELECT queen.retry_blocked('orders', 'books')});
like(problems('orders'), qr/blocked_partitions/, 'the problem stays while a retry is due');
sql(q{SELECT queen.ack(lease) FROM queen.pop('orders', 'books')}) for 1 .. 2;
is(problems('orders'), '', 'and ends when it succeeds');

# ---- a job that hangs, and one that says how far it is

my $worker = new_worker({ sources => [ { queue => 'import' } ] });
my $add = q{SELECT queen.enqueue('import', '1', headers => '{"queen_type": "Import"}')};
sql("$add FROM generate_series(1, 10); SELECT queen.complete(message_id, receipt) FROM queen.dequeue('import', 10); $add");
my ($job) = take($worker, 'import', 1);
sub keep_running { my ($seconds, %fields) = @_; for (1 .. $seconds / 20) { advance_clock(20); heartbeat($worker, $job, %fields) } }

keep_running(100);
is(problems('import'), '', 'a job may take longer than usual');
keep_running(40);
is(problems('import', "severity, code, message_id = '$job->{id}'"), 'notice long_running t', 'but is named if it takes far longer');
keep_running(140, progress => '{"done": 40, "total": 100, "text": "<b>"}');
is(problems('import'), '', 'unless it reports its progress');
is(sql(q{SELECT p ->> 'done', p ->> 'total', p ->> 'text' FROM queen.list_jobs('import'), jsonb_extract_path(headers, 'queen_progress') p}),
	'40|100|<b>', 'which its sender can read');
heartbeat($worker, $job, progress => '{"text": "' . 'x' x 5000 . '"}');
is(progress_of('import'), '{"text": "' . 'x' x 200 . '"}', 'a text is cut');
for my $bad ('{"done": -1}', '{"done": "1"}', '{"total": 1e400}', '{"text": "\u0000"}', '[]', '{')
{
	advance_clock(20);
	heartbeat($worker, $job, progress => $bad);
	is(sql(q{SELECT visible_until > now() + '25 s', length(headers #>> '{queen_progress, text}') FROM queen.list_jobs('import')}), 't|200',
		"progress $bad is dropped, and the heartbeat counts");
}
report($worker, [ on('complete', $job) ]);

sql(q{SELECT queen.enqueue('import', '1', headers => '{"queen_type": "Buffered"}')});
($job) = take($worker, 'import', 1);
keep_running(20);
report($worker, [ map { +{ %$_, ran_us => 2_000_000 } } on('complete', $job) ]);
is(sql(q{SELECT round(run_total) FROM queen.stat_job_types('import') WHERE type = 'Buffered'}), 2, 'the time in a buffer is no run time');

# ---- the jobs of a cron rule that fill a worker

my $full = new_worker({ sources => [ { queue => 'reports' } ] });
my @hung;
sub hang { for (1 .. $_[0] / 20) { advance_clock(20); report($full, [ on('extend', @hung) ]); report($worker, []) } }

sql(q{SELECT queen.declare_cron('reports', 'rule', '@every 1m', '1', options => '{"type": "Report"}')});
for (1 .. 3)
{
	hang(60);
	wait_until(sub { sql('SELECT queen.fire_timers()'); push @hung, take($full, 'reports', 1); @hung == $_ }, 'the rule to fire');
}
sql(q{SELECT queen.unschedule_cron('reports', 'rule')});
is(problems('reports'), '', 'the runs of a rule may overlap');
hang(80);
is(problems('reports'), 'notice long_running', 'but not for three periods, even without a past');
hang(120);
is(problems('reports'), 'warning long_running', 'three such jobs are a warning');
sql(q{SELECT queen.enqueue('reports', '2')});
restart('immediate');
declare($full, { sources => [ { queue => 'reports' } ] });
declare($worker, { sources => [ { queue => 'import' } ] });
hang(360);
unlike(problems('reports'), qr/no_consumer/, 'a worker without a free slot is not missed after a crash');

# ---- the last worker

my $wait = start_wait($worker);
my $leaving = new_worker({ sources => [ { queue => 'scaled' } ] });
report($leaving, [], { state => 'stopped' });
sql("$add; SELECT queen.enqueue('scaled', '1')");
kill_wait($wait);
wait_until(sub { kill 'USR1', split /\n/, sql(q{SELECT pid FROM pg_stat_activity WHERE application_name ~ '^wait_'}); advance_clock(1); seen($worker, 'state') eq 'gone' },
	'the worker to be gone');
is(problems('import'), '', 'a worker that was killed has time to come back');
advance_clock(31);
like(problems('import', 'severity, code, detail'), qr/^critical no_consumer .*has been gone/, 'and is missed after half a minute');
is(problems('scaled'), '', 'unlike one that has said goodbye');
new_worker({ sources => [ { queue => 'import' } ] });
is(problems('import'), '', 'a new worker ends the problem');

sql(q{SELECT queen.enqueue_batch('twice', '[1, 2]')});
advance_clock(120);
is(problems('twice') . sql(q{SELECT queen.dismiss_problem('twice', 'no_consumer')}) . problems('twice'), 'critical no_consumer1', 'an outage is dismissed');
advance_clock(20);
sql(q{SELECT queen.complete(message_id, receipt) FROM queen.dequeue('twice')});
problems('twice');
advance_clock(600);
is(problems('twice'), 'critical no_consumer', 'but not the next, although the same job waits');

resume_clock();
check_log($node);
$node->stop;
done_testing();
