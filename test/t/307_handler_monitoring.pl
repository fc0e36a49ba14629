# What statistics, problems and jobs say about queues that have handlers.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use Handlers;
use Queen;
use Test::More;

turn_off(qw(collector));    # the test runs it by hand

my $node = with_clock(sub { handlers_node('handler_monitoring', settings => clock_settings() . 'queen.max_handler_workers = 1') });

sub problems
{
	sql('SELECT queen.collect()');
	return sql(q{SELECT string_agg(queue || ' ' || code, ', ' ORDER BY queue, code) FROM queen.list_problems()});
}

sub why { return sql("SELECT wait_reason, wait_detail FROM queen.list_jobs('$_[0]', 'ready') LIMIT 1"); }

sql(q{CREATE FUNCTION gone() RETURNS int RETURN 1});
declare($_) foreach qw(jobs log);
declare('broken', function => 'gone()');
declare('long', handler => '"timeout": "1 h", "workers": 2');
sql(q{DROP FUNCTION gone; SELECT queen.subscribe('log', 'other')});
sql('SELECT queen.collect()');
is(sql(q{SELECT string_agg(consumers::text, ' ') FROM queen.list_queue_stats()}), '1 1 1 1', 'a handler without a process is a consumer');
is(sql(q{SELECT consumer_group, consumers FROM queen.pg_stat_queen_groups ORDER BY 1}), "default|1\nother|0", 'of its own group');
sql(q{SELECT queen.unsubscribe('log', 'other')});

close_gate();
send_to('long', '1, "gate": 1', 2);

my $pid = at_gate();

is(sql('SELECT queue, pid FROM queen.pg_stat_queen_consumers'), "long|$pid", 'the pulse, which looks at their queues, is none');
is(sql('SELECT consumers FROM queen.sum_queue_stats()'), 4, 'the total has each handler once');
ok(await(q{detail LIKE format('%% queen has %s, %% Handlers use 1 of those.', (SELECT count(*) FROM pg_stat_activity WHERE backend_type ~ '^queen'))
	FROM queen.status() WHERE item = 'worker_slots'}), "queen's slots include those of handlers");

send_to($_, 1) foreach qw(jobs log broken);
sql('SELECT queen.collect()');
handler_is($_, q{state = 'waiting'}) foreach qw(jobs log);
like(why('jobs'), qr/^handler_waiting\|/, 'a job says that its handler waits for a turn');
like(why('broken'), qr/^handler_blocked\|.*public\.gone\(\) does not exist/, 'or why it is blocked');
is( sql(q{BEGIN; SELECT FROM queen.declare_handler('empty', 'act(jsonb)'); SELECT state FROM queen.pg_stat_queen_handlers WHERE queue = 'empty'; ROLLBACK}),
	'idle', 'the handler of an empty queue does not wait, even if nobody has looked at that');
sql('SELECT queen.collect()');
advance_clock(6 * 60);
is(problems(), 'broken handler_blocked, jobs handler_waiting, log handler_waiting', 'these are problems of handlers, and not of missing workers');
is(sql(q{SELECT unattended, (SELECT count(*) FROM queen.status() WHERE item = 'consumers') FROM queen.sum_queue_stats()}), '0|0', 'no queue is unattended');
advance_clock(20 * 60);
like(problems(), qr/log stalled/, 'a group that has not had its turn is not unused');
is(sql(q{SELECT count(*) FROM queen.list_problems() WHERE code = 'stalled' AND hint ~ 'its handler'}), 4, 'the hints for backlogs lead to the handlers');
sql(q{SELECT queen.drop_handler('broken')});
like(problems() . why('broken'), qr/^broken no_consumer, .*no_consumer\|/, 'without its handler, a queue has no consumer');
open_gate();
await_effects($_, 1) foreach qw(jobs log);

sql_as('app', q{CREATE TABLE taken (n int PRIMARY KEY); INSERT INTO taken VALUES (1), (2)});
send_to('jobs', map { (qq{$_, "do": "INSERT INTO taken VALUES ($_)"}, qq{$_, "do": "SELECT 'x$_'::int"}, qq{$_, "do": "DO 'BEGIN RAISE ''no order $_''; END'"}) } 1, 2);
await(q{count(*) = 6 FROM queen.search_dead('jobs')});
is( sql(q{SELECT cause FROM queen.list_dead_causes('jobs') ORDER BY 1}),
	qq{duplicate key value violates unique constraint "taken_pkey"\ninvalid input syntax for type integer: "?"\nno order ?},
	'errors are grouped by their message, whatever their values and context');

sql('ALTER SYSTEM SET queen.handlers = off; SELECT pg_reload_conf()');
handler_is('jobs', q{state = 'off'});
await('count(*) = 0 FROM queen.pg_stat_queen_consumers');
send_to('jobs', 2);
like(why('jobs'), qr/^handlers_off\|/, 'a job says that handlers are off');

my $scrape = q{SET lock_timeout = '1 min'; SELECT count(*) FROM queen_internal.stat_handlers('{"skip_locked": true}')};
my $locker = background($node);

is(sql($scrape), 3, 'a scrape has all handlers');
$locker->query_safe('BEGIN; LOCK queen.handlers');
is(sql($scrape), 0, 'and does not wait for their table');
$locker->quit;
check_log($node);

done_testing();
