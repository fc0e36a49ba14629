# The runs of cron rules, pausing a rule, and the problems of rules, with clocks that only the test moves.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use Queen;
use Test::More;

turn_off(qw(collector));    # the test runs it by hand, and fires the timers

my $node = with_clock(sub { new_node('cron_runs', settings => clock_settings() . "autovacuum = off\nqueen.timers = off\n") });

sub sql { return $node->safe_psql('postgres', $_[0], extra_params => [ defined $_[1] ? ('-U', $_[1]) : () ]) }
sub next_run { advance_clock($_[0] // 600); sql('SELECT queen.fire_timers()') }
sub runs { return sql("SELECT string_agg(concat_ws(' ', " . ($_[1] // 'outcome') . "), ', ') FROM queen.list_cron_runs('$_[0]', 'rule')") }
sub end_job { sql("SELECT queen.$_[1] FROM queen.dequeue('$_[0]')") }

sub problems
{
	return sql("SELECT string_agg(concat_ws(' ', " . ($_[1] // 'severity, code, subject') . "), ', ') FROM queen.stat_problems('$_[0]') WHERE code ~ '^cron'");
}

sub declare_rule
{
	my ($queue, $options) = @_;

	return sql("SELECT queen.declare_queue('$queue', 'work');
		SELECT next_at IS NULL FROM queen.declare_cron('$queue', 'rule', '\@every 10m', '1', options => '" . ($options // '{}') . "')") =~ s/\s//gr;
}

sql('CREATE TABLE held (message_id uuid, receipt uuid)');
stop_clock();

# ---- outcomes

declare_rule('jobs');
is(runs('jobs'), '', 'a new rule has no runs');
next_run();
is(runs('jobs'), 'waiting', 'a run waits for a worker');
sql(q{INSERT INTO held SELECT message_id, receipt FROM queen.dequeue('jobs', visibility => '1 h')});
is(runs('jobs'), 'running', 'runs');
advance_clock(42);
sql('BEGIN; SELECT queen.complete(message_id, receipt) FROM held; ROLLBACK');
is(runs('jobs'), 'running', 'does not end by a transaction that rolls back');
sql('SELECT queen.complete(message_id, receipt) FROM held; TRUNCATE held');
is(runs('jobs', q{outcome, date_trunc('second', duration), attempts}), 'completed 00:00:42 1', 'and has its duration, although the job is not kept');

next_run();
end_job('jobs', q{retry(message_id, receipt, '1 s', 'soon')});
is(runs('jobs', 'outcome, error') . '|' . problems('jobs'), 'retrying soon, completed|', 'a retry is no problem');
advance_clock(2);
end_job('jobs', q{fail(message_id, receipt, 'disk is full')});
is(runs('jobs', 'outcome, attempts, error'), 'dead 2 disk is full, completed 1', 'a dead run has its error');
like(problems('jobs', 'severity, code, subject, message_id IS NOT NULL, detail'), qr/^warning cron_run_failed rule t .*disk is full/, 'and is a problem');

advance_clock(300);
$node->stop('immediate');
with_clock(sub { resume_clock(); $node->start; stop_clock() });
is(problems('jobs'), 'warning cron_run_failed rule', 'a crash does not end it');
is(sql(q{SELECT queen.dismiss_problem('jobs', 'cron_run_failed', subject => 'other'), queen.dismiss_problem('jobs', 'cron_run_failed', subject => 'rule')}),
	'0|1', 'it can be dismissed');
is(problems('jobs') . sql(q{SELECT count(*) FROM queen.list_problems() WHERE code ~ '^cron'}), '0', 'which hides it');
is(sql(q{SELECT dismissed FROM queen.stat_problems(options => '{"with_dismissed": true}') WHERE code ~ '^cron'}), 't', 'unless it is asked for');
next_run();
end_job('jobs', q{fail(message_id, receipt, 'again')});
is(problems('jobs'), 'warning cron_run_failed rule', 'the next failure brings it back');
sql(q{SELECT queen.run_job('jobs', message_id) FROM queen.list_cron_runs('jobs', 'rule', 1)});
is(problems('jobs'), '', 'a retry of the job ends it');
end_job('jobs', 'complete(message_id, receipt)');
is(runs('jobs') . '|' . problems('jobs'), 'completed, dead, completed|', 'and counts for its run');

next_run();
sql(q{SELECT queen.enqueue('jobs', '"child"', headers => headers), queen.fail(message_id, receipt, 'no') FROM queen.dequeue('jobs')});
end_job('jobs', 'complete(message_id, receipt)');
is(problems('jobs'), 'warning cron_run_failed rule', 'a child that has the headers of a run is not that run');
# version 1.4 could send a dead job again under a new id
sql(q{SELECT queen.enqueue('jobs', '"copy"');
	WITH letter AS (DELETE FROM queen.dead_letters WHERE message_id = (SELECT message_id FROM queen.list_cron_runs('jobs', 'rule', 1)) RETURNING *)
	UPDATE queen.messages m SET headers = l.headers || jsonb_build_object('queen_redriven',
		jsonb_build_object('message_id', l.message_id, 'first_message_id', l.message_id, 'new_message_id', m.message_id))
	FROM letter l WHERE m.message = '"copy"'});
end_job('jobs', 'complete(message_id, receipt)');
is(problems('jobs'), '', 'but its copy with a new id is');
next_run();
sql(q{SELECT queen.worker_report(gen_random_uuid(), json_build_array(json_build_object('id', message_id, 'lease', receipt, 'outcome', 'complete', 'error', 'gone')))
	FROM queen.dequeue('jobs')});
like(runs('jobs') . problems('jobs'), qr/^discarded, .*cron_run_failed/, 'a run that its framework discards has failed');

for (1 .. 55) { next_run() }
is(sql(q{SELECT count(*) FROM queen.cron_runs}), 50, 'a rule keeps 50 runs');
sql(q{SELECT queen.unschedule_cron('jobs', 'rule')});
is(sql(q{SELECT count(*) FROM queen.cron_runs}), 0, 'which go with it');

# ---- skipped runs

declare_rule('hung', '{"skip_while": "unfinished"}');
next_run();
sql(q{INSERT INTO held SELECT message_id, receipt FROM queen.dequeue('hung', visibility => '6 h')});
sql('DELETE FROM queen.cron_runs');    # as after an update
next_run();
is(problems('hung'), 'notice cron_runs_skipped rule', 'one skipped run is a notice');
sql(q{SELECT queen.dismiss_problem('hung', 'cron_runs_skipped')});
next_run() for 1 .. 2;
is(runs('hung', 'outcome, skipped'), 'skipped 3', 'skipped runs share a row');
is(problems('hung', 'severity, message_id = (SELECT message_id FROM held)'), 'warning t', 'more are a warning that names the job, although the notice was dismissed');
sql('SELECT queen.complete(message_id, receipt) FROM held');
is(problems('hung'), '', 'until that ends');
next_run();
sql(q{TRUNCATE held; INSERT INTO held SELECT message_id, receipt FROM queen.dequeue('hung', visibility => '6 h')});
next_run(2400);
sql('SELECT queen.complete(message_id, receipt) FROM held');
next_run() for 1 .. 5;
is(problems('hung'), '', 'skipping is no problem for as long as its jobs have taken before');
next_run() for 1 .. 5;
is(problems('hung'), 'warning cron_runs_skipped rule', 'but for twice as long');
sql(q{SELECT queen.drop_queue('hung')});
is(sql(q{SELECT count(*) FROM queen.cron_runs}), 0, 'a dropped queue leaves no runs');

# ---- missed runs

declare_rule('late');
sql(q{SELECT queen.declare_cron('dropped', 'rule', '@every 10m', '1', misfire => 'skip')});
next_run(4 * 600);
is(runs('late', 'outcome, skipped') . problems('late'), 'waiting, missed 3', 'after an outage, one run stands for the others, which are recorded');
is(runs('dropped', 'outcome, skipped'), 'missed 4', 'as are those of a rule that drops them all');
next_run(5000 * 600);
is(runs('late', 'outcome, skipped'), 'waiting, missed 1000, waiting, missed 3', 'counting them has a limit');
sql(q{SELECT queen.drop_queue('late'), queen.drop_queue('dropped')});

# ---- pausing, as a producer

declare_rule('paused');
sql(q{CREATE ROLE app LOGIN; SELECT queen.grant_producer('app', 'paused')});
is(sql(q{SELECT queen.pause_cron('paused', k) FROM unnest('{rule, rule, none}'::text[]) k}, 'app'), "paused\nkept\nabsent", 'a rule is paused');
is(declare_rule('paused'), 't', 'and stays so when a deployment declares it');
next_run() for 1 .. 2;
is(sql(q{SELECT count(*) FROM queen.list_jobs('paused')}) . ' ' . problems('paused'), '0 notice cron_paused rule', 'it sends nothing, and is not forgotten');
sql(q{CREATE TABLE lines AS SELECT * FROM queen.export_queue('paused') WITH ORDINALITY e (line, n);
	SELECT queen.import_queue('copy', string_agg(line, E'\n' ORDER BY n)) FROM lines});
is(problems('copy'), 'notice cron_paused rule', 'not even after an import');
is(sql('SELECT count(*) FROM queen.verify()'), 0, 'nor is it taken for damage');
is(sql(q{SELECT queen.resume_cron('paused', k) FROM unnest('{rule, rule, none}'::text[]) k}, 'app'), "resumed\nkept\nabsent", 'it is resumed');
next_run(0);
is(sql(q{SELECT count(*) FROM queen.list_jobs('paused', 'ready')}) . problems('paused'), '0', 'without making up its runs');
next_run();
is(sql(q{SELECT timer_key, outcome FROM queen.list_cron_rules('paused'), queen.list_cron_runs('paused', timer_key)}, 'app'),
	"rule|waiting\nrule|paused", 'its producer reads the rule and its runs');
like(($node->psql('postgres', q{SELECT queen.list_cron_runs('jobs', 'rule')}, extra_params => [ '-U', 'app' ]))[2], qr/permission denied/, 'but no others');

# ---- logs

sql(q{SELECT queen.declare_cron('new', 'rule', '@every 10m', '1')});
next_run();
is(runs('new'), 'sent', 'the runs of a log are sent');

sql(q{UPDATE queen.cron_runs SET outcome = 'dead', is_open = true, finished_at = now() WHERE queue = 'new'});
is(problems('new'), 'warning cron_run_failed rule', 'one that could not be delivered is a problem');
sql(q{SELECT queen.declare_cron('jobs', n::text, '@daily', '1'), queen.pause_cron('jobs', n::text) FROM generate_series(1, 1001) n});
is(sql(q{SELECT queue FROM queen.list_problems() WHERE code = 'cron_run_failed'}), 'new', 'however many rules are paused');
next_run();
is(problems('new'), '', 'until the next is sent');

resume_clock();
check_log($node);
$node->stop;
done_testing();
