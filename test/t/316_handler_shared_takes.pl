# The calls of a handler of single events share their takes, and each is a transaction of its own.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use Handlers;
use Queen;
use Test::More;

my $node = with_clock(sub { handlers_node('handler_shared_takes', settings => clock_settings() . "\nrestart_after_crash = on") });

# The events of a lease share a take. While the clock stands, all calls are short, and takes have 1, 2, 4, 8 ... events.
sql(q{CREATE TABLE calls (queue text, partition text, n int, attempt int, lease uuid, xact xid8 DEFAULT pg_current_xact_id());
	CREATE SEQUENCE tries; GRANT ALL ON calls, tries TO app; GRANT pg_execute_server_program TO app;
	CREATE FUNCTION note(e queen.message) RETURNS void LANGUAGE plpgsql AS $$
	BEGIN
		INSERT INTO calls VALUES (e.queue, e.partition, (e.message ->> 'n')::int, e.attempt, e.lease);
		IF e.message ? 'do' THEN EXECUTE e.message ->> 'do' USING e; END IF;
		PERFORM act(e.message - 'do');
	END $$;
	CREATE FUNCTION nothing() RETURNS void LANGUAGE sql AS $$ INSERT INTO effects (queue) VALUES ('log_none') $$});

# Events 1 to count, in so many partitions. Those that "at" names run a statement, in which $1 is the event.
sub fill
{
	my ($queue, %o) = @_;
	my $actions = join(' ', map { "WHEN $_ THEN \$do\$$o{at}{$_}\$do\$" } keys %{ $o{at} // {} });

	declare($queue, function => $o{function} // 'note(queen.message)', handler => $o{handler},
		queue => join(', ', '"max_deliveries": "unlimited"', $o{queue} // ()));
	sql(sprintf(q{SELECT queen.push('%1$s', jsonb_strip_nulls(jsonb_build_object('queue', '%1$s', 'n', n, 'do', CASE n %2$s WHEN 0 THEN '' END)),
		(n %% %3$d)::text) FROM generate_series(1, %4$d) n}, $queue, $actions, $o{partitions} // 1, $o{count} // 30));
}

sub calls { return sql("SELECT $_[1] FROM calls WHERE queue = '$_[0]'"); }
sub takes { return sql("SELECT string_agg(count::text, ' ' ORDER BY min) FROM (SELECT count(*), min(n) FROM calls WHERE queue = '$_[0]' GROUP BY lease) s"); }
sub counts { return sql("SELECT delivered, redelivered, completed, rejected FROM queen_internal.stat_events() JOIN queen.queues USING (queue_id) WHERE name = '$_[0]' AND group_id > 0"); }
sub settled { return await("sum(lag) = $_[1] AND sum(leased) = 0 FROM queen.list_groups('$_[0]')"); }
sub numbers { return join(' ', @_); }

my $gate = 'SELECT pg_advisory_xact_lock_shared(1)';

stop_clock('monotonic');

fill('log_backlog', count => 327);
is(await_effects('log_backlog', 327), numbers(1 .. 327), 'events keep their order');
is(takes('log_backlog'), '1 2 4 8 16 32 64 100 100', 'takes grow while calls are short');
is(calls('log_backlog', 'count(DISTINCT xact)'), 327, 'each call has its own transaction');

foreach my $case ([ log_json => 'act(jsonb)' ], [ log_none => 'nothing()' ])
{
	my ($queue, $function) = @$case;

	fill($queue, function => $function, count => 300, partitions => 300);
	await_effects($queue, 300);
	cmp_ok(sql("SELECT max(xmin::text::int8) - min(xmin::text::int8) FROM effects WHERE queue = '$queue'"),
		'<', 2.5 * 300, "$function: a take is shared across partitions, so that a call needs two transaction ids, not three");
}

foreach my $case ([ log_rate => '"rate_limit": 1000, "rate_interval": "1 hour"' ], [ log_permits => '"max_in_flight": 5' ], [ log_twice => '"max_deliveries": 2' ])
{
	my ($queue, $options) = @$case;

	fill($queue, queue => $options);
	await_effects($queue, 30);
	is(calls($queue, 'count(DISTINCT lease)'), 30, "with $options, each call has its own take");
}

fill('log_error', count => 120, partitions => 40, queue => '"retry_delay": "1 h"', at => { 60 => 'SELECT 1 / 0' });
settled('log_error', 2);
is(calls('log_error', q{count(DISTINCT n), count(*), max(attempt), count(*) FILTER (WHERE n IN (60, 100))}), '118|118|1|0',
	'an error holds up only its partition, and uses no attempt of the others');
is(sql(q{SELECT partition, attempts FROM queen.list_blocked('log_error')}), '20|1', 'it uses its own');

fill('log_retry', at => { 10 => q{SELECT 1 / (($1).attempt - 1)} });
is(await_effects('log_retry', 30), numbers(1 .. 30), 'no event overtakes one that fails amid a take');
is(calls('log_retry', 'sum(attempt)') . ' ' . counts('log_retry'), '31 31|1|30|1', 'only calls count as deliveries');

fill('log_ack', at => { map { $_ => q{SELECT nextval('tries'), queen.ack(($1).lease)} } 1 .. 30 });
is(await_effects('log_ack', 30), numbers(1 .. 30), "a function's own ack skips no event");
is(calls('log_ack', 'max(attempt)') . ' ' . sql('SELECT last_value FROM tries'), '1 31', 'it uses no attempt, and only one call is repeated');

fill('log_nack', at => { 10 => q{SELECT queen.nack(($1).lease, dead => true)}, 20 => q{SELECT queen.ack(($1).lease, ($1).msg_offset)} });
is(await_effects('log_nack', 30) . ' ' . dead('log_nack') . calls('log_nack', 'max(attempt)'), numbers(1 .. 30) . ' 10|1|1', 'its verdicts apply to its own event');

# Event 10 is the third of its take.
sql_as('app', q{CREATE FUNCTION mutable(e queen.message) RETURNS void LANGUAGE sql AS 'SELECT note(e)'});
foreach my $case (
	[ log_pause => q{SELECT queen.pause('log_pause')} ],
	[ log_pause_group => q{SELECT queen.pause('log_pause_group', 'default')} ],
	[ log_drop => q{SELECT queen.drop_handler('log_drop')} ],
	[ log_limit => q{SELECT queen.configure('log_limit', '{"rate_limit": 1, "rate_interval": "1 hour"}')}, 11 ],
	[ log_revoke => 'REVOKE EXECUTE ON FUNCTION mutable FROM PUBLIC, app' ])
{
	my ($queue, $statement, $count) = @$case;

	$count //= 10;
	close_gate();
	fill($queue, function => 'mutable(queen.message)', at => { 10 => $gate });
	at_gate();
	sql($statement);
	open_gate();
	settled($queue, 30 - $count);
	is(effects($queue), numbers(1 .. $count), "between two calls: $statement");
}
sql('GRANT EXECUTE ON FUNCTION mutable TO PUBLIC');
sql(q{SELECT queen.resume('log_pause')});
is(await_effects('log_pause', 30) . calls('log_pause', 'max(attempt)') . ' ' . counts('log_pause'), numbers(1 .. 30) . '1 30|0|30|0', 'what is given back has not been delivered');

close_gate();
fill('log_replace', function => 'mutable(queen.message)', at => { 10 => $gate });
at_gate();
sql_as('app', q{CREATE OR REPLACE FUNCTION mutable(e queen.message) RETURNS void LANGUAGE sql AS $$ SELECT act(e.message || '{"see": "0"}') $$});
open_gate();
is(await_effects('log_replace', 30), numbers(1 .. 10, map { "$_=0" } 11 .. 30), 'between two calls: a new function');

# The 20th call is amid a take of 16 partitions.
foreach my $case ([ log_seek => q{seek_to_end('log_seek', 'default', n::text)} ], [ log_skip => q{skip('log_skip', 'default', n::text)} ])
{
	my ($queue, $call) = @$case;

	fill($queue, count => 40, partitions => 40, at => { map { $_ => "SELECT queen.$call FROM generate_series(0, 39) n
		WHERE n::text <> (\$1).partition AND (SELECT count(*) = 20 FROM calls WHERE queue = '$queue')" } 1 .. 40 });
	settled($queue, 0);
	is(calls($queue, 'count(*)'), 20, "between two calls: $call");
}

# Partitions get their events in descending order. A seek locks their cursors in the other, as this session does.
my $seeker = background($node);
my $leased = 'SELECT FROM queen.log_cursors WHERE lease IS NOT NULL ORDER BY partition_id';
my $stop = q{SELECT pg_advisory_xact_lock_shared(2), queen.pause('log_order') FROM queen.list_groups('log_order') WHERE leased >= 4};
fill('log_order', count => 9, partitions => 9);
settled('log_order', 0);
$seeker->query_safe('SELECT pg_advisory_lock(2)');
close_gate();
sql(qq{SELECT queen.push('log_order', '{"do": "$gate"}', 'first')});
at_gate();
sql("SELECT queen.push('log_order', jsonb_build_object('do', \$\$$stop\$\$), '$_')") foreach reverse 0 .. 8;
open_gate();
await(q{count(*) = 1 FROM pg_locks WHERE locktype = 'advisory' AND objid = 2 AND objsubid = 1 AND NOT granted});
$seeker->query_safe("BEGIN; $leased LIMIT 1 FOR UPDATE SKIP LOCKED; SELECT pg_advisory_unlock(2)");
await(q{count(*) = 1 FROM pg_locks WHERE locktype = 'transactionid' AND NOT granted});
is(sql("SELECT count(*) FROM ($leased FOR UPDATE SKIP LOCKED) free"), 2, 'a take is given back in the order of seeks, so that they do not deadlock');
$seeker->quit;
settled('log_order', 6);

close_gate();
fill('log_restart', at => { 10 => $gate });
at_gate();
with_clock(sub { $node->restart });
open_gate();
is(await_effects('log_restart', 30) . calls('log_restart', 'max(attempt)'), numbers(1 .. 30) . 1, 'a shutdown amid a take uses no attempt');

close_gate();
fill('log_slow', at => { 10 => $gate });
at_gate();
advance_clock(1, 'monotonic');
open_gate();
await_effects('log_slow', 30);
is(takes('log_slow'), '1 2 4 3 1 2 4 8 5', 'after a long call, the rest is given back, and takes are small again');

close_gate();
fill('log_workers', count => 120, partitions => 40, handler => '"workers": 2',
	at => { map { $_ => "$gate FROM calls WHERE queue = 'log_workers' HAVING count(*) >= 20" } 1 .. 120 });
at_gate();
is(sql(q{SELECT leased <= 2 FROM queen.list_groups('log_workers')}), 't', 'with several workers, a call holds only its own partition');
open_gate();
await_effects('log_workers', 120);

# The leases of a dead process end after a second or more.
resume_clock('monotonic');
foreach my $case ([ 1, 'kill' ], [ 2, 'kill' ], [ 3, 'kill' ], [ 3, 'crash' ])
{
	my ($attempts, $how) = @$case;
	my $queue = "log_$how$attempts";
	my $end = $how eq 'kill' ? 'SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(180)' : q{COPY (SELECT) TO PROGRAM 'kill -9 $PPID'};
	my $deaths = sub { scalar(() = PostgreSQL::Test::Utils::slurp_file($node->logfile) =~ /terminated by signal 9|FATAL: +terminating/g) };
	my $before = $deaths->();

	fill($queue, count => 40, partitions => 20, queue => qq{"max_deliveries": $attempts}, at => { 30 => $end });
	wait_until(sub { advance_clock(1); ($node->psql('postgres', "SELECT sum(lag) FROM queen.list_groups('$queue')"))[1] eq '0' }, $queue);
	like(dead($queue), qr/^30\|$attempts\|[^\n]*$/, "$queue: only the event that ends its process is dead");
	is($deaths->() - $before, $attempts, "$queue: each of its calls has used an attempt");
	is(calls($queue, 'count(*), count(DISTINCT n)'), '39|39', "$queue: the others have taken effect once");
}

check_log($node);
$node->stop;
done_testing();
