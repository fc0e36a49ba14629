# CALL queen.worker_wait(), and who can speak for or see a worker. Waits last an hour, so one that misses its end hangs.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use AppWorkers;
use JSON::PP;
use Queen;
use Test::More;

my $node = workers_node('worker_waits');
my $worker = new_worker({ sources => [ { queue => 'jobs' }, { queue => 'log', group => 'g' } ] });

foreach my $case ([ 'jobs', q{SELECT queen.enqueue('jobs', '1')} ], [ 'log/g', q{SELECT queen.push('log', '1')} ])
{
	my ($source, $send) = @$case;
	my $wait = start_wait($worker, $source, 0);

	sql($send);
	is(finish_wait($wait)->{ready}[0]{queue}, $source =~ s{/.*}{}r, "$source: a wait without slots names the queue that is ready");
	$wait = start_wait($worker, $source, 5, [ on('complete', take($worker, $source, 1)) ]);
	is(seen($worker, 'state, held'), 'idle|0', "$source: a wait commits its reports before it sleeps");
	is(sql(q{SELECT count(*), count(backend_xmin), count(backend_xid) FROM pg_stat_activity WHERE state = 'active' AND query ~ '^CALL queen.worker_wait'}),
		'1|0|0', "$source: and holds back no vacuum");
	sql($send);

	my $result = finish_wait($wait);

	is("$result->{answers}[0]{status} $result->{deliveries}[0]{lease_ms}", 'done 300000', "$source: it takes what comes, for five minutes");
	$result = call_wait($worker, $source, 5, [ map { +{ %$_, delay => 0.2 } } on('postpone', @{ $result->{deliveries} }) ]);
	is(scalar @{ $result->{deliveries} }, 1, "$source: and what it has postponed");
	is(call_wait($worker, $source, 5, [ on('fail', @{ $result->{deliveries} }) ])->{answers}[0]{status}, 'dead', "$source: an answer with news does not wait");
}

my $wait = start_wait($worker);
report($worker, [], { wake => \1 });
ok(finish_wait($wait), 'a worker can end its wait');
report($worker, [], { wake => \1 });
ok(call_wait($worker), 'also one that has yet to begin');
ok(call_wait($worker, 'jobs', 1, [], { backend_pid => 1 })->{pooled}, 'a wait through a pooler is short');

$wait = start_wait($worker, 'jobs', 1);
report($worker, [], { state => 'stopping' });
ok(finish_wait($wait), 'stopping ends the wait');
sql(q{SELECT queen.enqueue('jobs', '1')});
is(scalar take($worker, 'jobs', 1), 0, 'a call that was under way takes nothing more');
report($worker, [], { state => 'stopped' });
is(seen($worker, 'count(*)'), 0, 'a worker that has stopped leaves the view');
declare($worker, {});
is(seen($worker, 'state'), 'idle', 'it can start again');

sql(q{SELECT queen.enqueue_array('many', array_fill('1'::text, '{3000}'))});
is(scalar(grep { $_->{status} eq 'done' } @{ report($worker, [ on('complete', take($worker, 'many', 3000)) ], { state => 'stopped' })->{answers} }),
	3000, 'all reports of its last call count');

sql(qq{CREATE ROLE sleeper IN ROLE pg_read_all_stats; SELECT queen.grant_consumer('sleeper'); SET ROLE sleeper; SELECT queen.worker_declare('$worker', '{}')});
{
	local $ENV{PGOPTIONS} = '-c role=sleeper';
	$wait = start_wait($worker, 'many', 1);
}
sql(q{SELECT queen.revoke_consumer('sleeper'); SELECT queen.enqueue('many', '1')});
is_deeply(finish_wait($wait)->{deliveries}, [], 'a wait takes nothing after its right is revoked');

# A pooler gives the session to other clients, whose death says nothing about the worker.
foreach my $case ([ 1, 'idle', 'a pooled' ], [ 'pg_backend_pid()', 'gone', 'a direct' ])
{
	my ($announced, $state, $what) = @$case;
	my $session = background($node);

	$worker = new_worker();
	$session->query_safe("SELECT queen.worker_report('$worker', '[]', jsonb_build_object('backend_pid', $announced))");

	my $pid = $session->query_safe('SELECT pg_backend_pid()');

	kill_wait($session);
	wait_for_sql($node, "SELECT count(*) = 0 FROM pg_stat_activity WHERE pid = $pid", 'the session to end');
	is(seen($worker, 'state'), $state, "$what session breaks after another statement");
}

$worker = new_worker({ sources => [ { queue => 'jobs' } ] });
take($worker, 'jobs', 1);
sql(qq{
	CREATE ROLE stranger; CREATE ROLE steward; SELECT queen.grant_admin('stranger', 'log'), queen.grant_admin('steward', 'jobs');
	SET ROLE stranger; SELECT queen.worker_report('$worker', '[]', '{"state": "stopped"}')});
is(seen($worker, 'state'), 'working', 'another role cannot speak for a worker');
is(join(' ', map { sql("SET ROLE $_; SELECT count(*) FROM queen.pg_stat_queen_app_workers WHERE worker = '$worker'") } qw(stranger steward)),
	'0 1', 'an admin sees the workers of its queues only');

sql(q{SELECT queen.create_queue('single', 'work', '{"max_delivery_attempts": 1}'), queen.enqueue('single', '1')});
isnt($node->psql('postgres', qq{SELECT queen.worker_take('$worker', '{single}', options => '{"take": 1}'), pg_cancel_backend(pg_backend_pid()), pg_sleep(180)}),
	0, 'a take is cancelled');
my ($single) = on('extend', take($worker, 'single', 1));
is(report($worker, [ { %$single, started => \0 }, { %$single, outcome => 'interrupt' } ])->{answers}[1]{status},
	'done', 'neither that nor a stop before the start uses the only attempt');

sql(q{CREATE DATABASE latin TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'});
is($node->safe_psql('latin', q{
		CREATE EXTENSION queen; SELECT FROM queen.enqueue('q', '1');
		SELECT FROM json_to_recordset(queen.worker_take(NULL, '{q}') -> 'deliveries') d (id json, lease json),
			queen.worker_report(NULL, format('[{"id": %s, "lease": %s, "outcome": "fail", "error": "\u00e9\u4e16!"}]', id, lease)::json);
		SELECT error LIKE chr(233) || '_%!' FROM queen.search_dead('q')}),
	't', 'an error is recorded even if the encoding lacks one of its characters');

sql(q{SELECT queen.enqueue('full', '1'), queen.push('full log', '1'), queen.subscribe('full log', 'g')});
$worker = new_worker({ sources => [ { queue => 'full' }, { queue => 'full log', group => 'g' } ] });

my $heartbeats = encode_json([ on('extend', take($worker, 'full', 1), take($worker, 'full log/g', 1)) ]);

is(sql(qq{SELECT FROM queen.worker_report('$worker', '$heartbeats');
	SELECT string_agg(concat_ws('/', queue, consumer_group), ',' ORDER BY queue) FROM queen.stat_consumers() WHERE pid = pg_backend_pid()}) =~ s/^\s+//r,
	'full,full log/g', 'a worker that only sends heartbeats from a new session is a consumer');

my $stopping = background($node);

$stopping->query_safe(qq{SELECT queen.worker_report('$worker', '$heartbeats', '{"state": "stopping"}')});
is($stopping->query_safe('SELECT count(*) FROM queen.stat_consumers() WHERE pid = pg_backend_pid()'), 0, 'but not once it is stopping');
$stopping->quit;

$worker = new_worker({ sources => [ { queue => 'again' } ] });

my @waits = (start_wait($worker, 'again', 1), map { start_call($_) } q{CALL queen.wait('again', timeout => '1 h')}, q{CALL queen.wait_any('{again}', timeout => '1 h')});

sql(q{BEGIN; DROP EXTENSION queen CASCADE; CREATE EXTENSION queen; SELECT queen.enqueue('again', '1'); COMMIT});
$_->{run}->finish foreach @waits;
is(join('', map { $_->{err} } @waits), '', 'waits outlast an extension that is created again');
check_log($node);

done_testing();
