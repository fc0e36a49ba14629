# What would wait forever is a problem, and monitoring learns only the class of an error.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use AppWorkers;
use Clock;
use Queen;
use Test::More;

$KeptSession::enabled = 0;    # a session counts as a consumer until it ends

my $node = with_clock(sub { workers_node('quiet', settings => clock_settings() . "autovacuum = off\n") });

sub problems
{
	sql('SELECT queen.collect()');
	return sql("SELECT string_agg(concat_ws(' ', severity, code), ', ') FROM queen.stat_problems('$_[0]') WHERE queue IS NOT NULL");
}

stop_clock();

# ---- errors

my $error = 'LookupError: no patient Ann Smithers';
sql(qq{CREATE ROLE watcher IN ROLE pg_monitor; CREATE ROLE reader IN ROLE pg_monitor; SELECT queen.grant_reader('reader', 'visits');
	SELECT queen.enqueue('signups', '1'), queen.subscribe('visits', 'billing'), queen.push('visits', '1')});
for (1 .. 12)
{
	sql(qq{SELECT queen.retry(message_id, receipt, '1 s', '$error') FROM queen.dequeue('signups');
		SELECT queen.nack(lease, delay => '1 s', error => '$error') FROM queen.pop('visits', 'billing')});
	advance_clock(2);
}
sql(qq{SELECT queen.nack(lease, delay => '1 h', error => '$error') FROM queen.pop('visits', 'billing')});
is(problems('visits'), 'warning blocked_partitions', 'a partition that waits at an event is a problem');

my %places = (
	types => 'queen.pg_stat_queen_job_types', blocked => 'queen.pg_stat_queen_blocked', list => q{queen.list_blocked('visits')},
	job_problems => q{queen.list_problems('signups')}, log_problems => q{queen.stat_problems('visits')},
	metrics => q{queen.stat_job_types(options => '{"public": true}')});

# the places in which the role finds that text
sub found
{
	my ($role, $text) = @_;

	return join ' ', grep { sql("SET ROLE $role; SELECT count(*) FROM $places{$_} p WHERE p::text ~ '$text'") } sort keys %places;
}

my $everywhere = join ' ', sort keys %places;
is(found('watcher', 'Smithers'), '', 'pg_monitor gets no error\'s text');
is(found('watcher', 'LookupError'), $everywhere, '... but its class');
is(found('reader', 'Smithers'), 'blocked list log_problems', 'a reader gets the text, for its own queue');
is(found('NONE', 'Smithers'), $everywhere =~ s/ metrics//r, 'the metrics lack it even for a superuser');
sql(q{SELECT queen.configure(queue, '{"expose_errors": true}') FROM queen.describe_queues()});
is(found('watcher', 'Smithers'), $everywhere, 'expose_errors shows it');

# ---- a job that is postponed again and again, among others that succeed

my $worker = new_worker();
sub postpone_beside_others
{
	sql(q{SELECT queen.enqueue('posts', '2')});
	my ($first, @others) = sort { $a->{message} cmp $b->{message} } take($worker, 'posts', 2);

	report($worker, [ { %{ (on('postpone', $first))[0] }, delay => $_[0], error => 'no --needs' }, on('complete', @others) ]);
}
sql(q{SELECT queen.enqueue('posts', '1')});
postpone_beside_others(300);
is(problems('posts'), '', 'a job may wait for a while');
advance_clock(601);
postpone_beside_others(30);
is(problems('posts'), 'warning postponed_jobs', 'after ten minutes, it is a problem');
like(sql(q{SELECT detail FROM queen.list_problems('posts') WHERE queue = 'posts'}), qr/no --needs/, '... which has the reason');
advance_clock(31);
postpone_beside_others(86400);
is(problems('posts'), '', 'a job that is put off for a day is none');

sql(q{SELECT queen.enqueue('woken', '1', dedup_key => 'k')});
sql(q{SELECT queen.retry(message_id, receipt, '0', 'busy') FROM queen.dequeue('woken')});
advance_clock(1);
is(sql(q{SELECT (queen.await_step(message_id, receipt, 'approval')).outcome FROM queen.dequeue('woken')}), 'waiting', 'a job waits after an error');
sql(q{SELECT queen.enqueue('left', '1')});
report($worker, [ { %{ (on('postpone', take($worker, 'left', 1)))[0] }, delay => 1, error => 'busy' } ]);
sql(q{SELECT queen.signal_by_key('woken', 'k', 'approval')});
wait_for_sql($node, q{SELECT state <> 'waiting' FROM queen.list_jobs('woken')}, 'the job to wake');
advance_clock(1300);
unlike(problems('woken'), qr/postponed_jobs/, 'nor is one that has waited for a signal since its error');
unlike(problems('left'), qr/postponed_jobs/, 'nor one that no consumer has taken since');

# ---- a pause that nobody ends

sql(q{SELECT queen.enqueue('held', '1'), queen.pause('held')});
is(problems('held'), 'notice paused', 'a pause needs no action');
advance_clock(86401);
is(problems('held'), 'warning paused', '... until jobs have piled up for a day');

# ---- dead letters

my $bury = q{SELECT queen.fail(message_id, receipt) FROM queen.dequeue('graves', 1000)};
sql(qq{SELECT queen.enqueue('graves', '1') FROM generate_series(1, 1000); $bury});
advance_clock(3600);
is(problems('graves'), 'warning many_dead_letters', 'dead letters pile up');
sql(q{SELECT queen.dismiss_problem('graves', 'many_dead_letters')});
advance_clock(2 * 86400);
is(problems('graves'), '', 'their dismissal lasts');
sql(qq{SELECT queen.enqueue('graves', '1'); $bury});
advance_clock(3600);
is(problems('graves'), 'warning many_dead_letters', '... until another one dies');

# ---- events that retention deletes unread

sub lose_events
{
	sql("SELECT queen.push('sales', to_jsonb(n)) FROM generate_series(1, $_[0]) n; SELECT queen.pop('sales', 'quick', 100, auto_ack => true)");
	advance_clock(120);
	wait_until(sub { sql('CALL queen.maintain()'); sql(q{SELECT count(*) FROM queen.list_messages('sales')}) == 0 }, 'retention');
	return sql(q{SELECT string_agg(message, ', ') FROM queen.list_problems('sales') WHERE code = 'unread_deleted'});
}
sql(q{SELECT queen.subscribe('sales', 'quick'), queen.subscribe('sales', 'slow'), queen.configure('sales', '{"retention": "1 min"}')});
is(lose_events(9), 'Group "slow" of queue "sales" has lost 9 messages', 'a loss is counted');
advance_clock(30 * 86400);
is(problems('sales'), 'warning unread_deleted', '... and time does not end its problem');
sql(q{SELECT queen.dismiss_problem('sales', 'unread_deleted')});
is(problems('sales'), '', '... but a dismissal does');
is(lose_events(2), 'Group "slow" of queue "sales" has lost 11 messages', '... until the next loss');

resume_clock();
check_log($node);
done_testing();
