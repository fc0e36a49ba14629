# Calls that state all that a worker holds: what the server decides about heartbeats, rests, slots, lost answers and running alone.
# The wall clock stands still, so only this test makes anything due.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use AppWorkers;
use Clock;
use JSON::PP;
use Queen;
use Test::More;

my $node = with_clock(sub { workers_node('worker_pace') });

stop_clock('wall');

sub later { advance_clock($_[0], 'wall'); }
sub fill { my ($queue, $count) = @_; sql("SELECT queen.enqueue('$queue', '1') FROM generate_series(1, $count)"); }
sub worker { return { id => new_worker({ sources => [ map { my ($queue, $group) = split m{/}; +{ queue => $queue, group => $group } } @_ ] }), sources => [@_], take => 0 }; }

sub statement
{
	my ($worker, $slots, $reports, $timeout, %options) = @_;
	my @queues = map { s{/.*}{}r } @{ $worker->{sources} };
	my @groups = map { m{/(.*)} ? $1 : 'NULL' } @{ $worker->{sources} };
	my $options = encode_json({ seen => $worker->{take}++, take => $worker->{take}, %options });

	return "CALL queen.worker_wait('$worker->{id}', '{${\join ',', @queues}}', '{${\join ',', @groups}}', $slots, '${\encode_json($reports)}', '$timeout', '$options')";
}

sub step { my ($worker, $slots, $reports, %options) = @_; return decode_json(sql(statement($worker, $slots, $reports // [], '0', %options))); }
sub sleeping { my ($worker, $slots, $reports, %options) = @_; return start_call(statement($worker, $slots, $reports, '1 h', %options)); }
sub taken { return @{ step(@_)->{deliveries} }; }
sub with { my ($fields, @reports) = @_; return map { +{ %$_, %$fields } } @reports; }
sub said { return join ' ', map { $_->{status} . ($_->{lease_ms} ? '+' : '') . ($_->{start} ? ' start' : '') } @{ $_[0]{answers} }; }
sub counted { my %of; $of{ $_->{queue} }++ foreach @_; return join ' ', map { "$_:$of{$_}" } sort keys %of; }
sub rests { my ($result) = @_; return $result->{again_ms} > 900 ? 'full' : $result->{again_ms}; }

# ---- heartbeats ----

my $worker = worker('beats');

fill('beats', 2);

my @held = taken($worker, 5);

is(said(step($worker, 3, [ on('extend', @held) ])), 'held held', 'heartbeats that are not due change nothing');
is(said(step($worker, 3, [ on('extend', $held[0]), with({ progress => '{"done": 1}' }, on('extend', $held[1])) ])), 'held held+', 'one with progress is applied');
is(said(step($worker, 3, [ on('extend', $held[0]), with({ start => 'now' }, on('extend', $held[1])) ])), 'held held+ start', 'and one that asks to start');
later(5);
is(said(step($worker, 3, [ on('extend', @held) ])), 'held+ held+', 'all are applied when they are due');

my $locker = background($node);

$locker->query("BEGIN; SELECT queen.complete('$held[0]{id}', '$held[0]{lease}')");
later(5);
is(said(step($worker, 3, [ on('extend', @held) ])), 'locked held+', 'a lock holds up only its own');
$locker->query('ROLLBACK');
$locker->quit;
later(0.3);
like(said(step($worker, 3, [ on('extend', @held) ])), qr/^held\+ /, 'which is tried again soon');
sql("SELECT queen.cancel_job('beats', '$held[1]{id}')");
later(5);
is(said(decode_json(sql(statement($worker, 3, [ on('extend', @held) ], '1 h')))), 'held+ cancelled', 'a cancellation is answered at once');

# ---- the pace ----

$worker = worker('paced');
fill('paced', 5);

my $result = step($worker, 2);

is(rests($result) . " $result->{more} $result->{deliveries}[0]{report_ms}", 'full 1 50', 'a full worker rests until a handler ends');
$result = step($worker, 10, [ on('complete', @{ $result->{deliveries} }) ]);
is(rests($result) . ' ' . !!$result->{more}, '25 ', 'one that has got all there is rests for the pace');
fill('paced', 2);
is(step($worker, 10, [], pace_ms => 100)->{again_ms}, 100, 'which it may choose');
is(step($worker, 10)->{again_ms}, 0, 'and one that has got nothing does not rest');
is(join(' ', map { fill('paced', 1); step($worker, 10)->{again_ms} } 1 .. 10), join(' ', (25) x 8, 0, 0), 'a chain of single jobs stops resting');
later(1);
fill('paced', 1);
is(step($worker, 10)->{again_ms}, 25, 'but sporadic ones do not');

sql(q{SELECT queen.create_queue('limited', 'work', '{"max_in_flight": 5}'), queen.create_queue('last', 'work', '{"max_delivery_attempts": 1}')});
sql(q{SELECT queen.enqueue('keyed', '1', dedup_key => 'k')});
fill($_, 1) foreach qw(limited last awaited plain);
sql("CALL queen.wait_job('awaited', '" . sql(q{SELECT message_id FROM queen.list_jobs('awaited')}) . "', '0')");
is(counted(grep { $_->{report_ms} } taken(worker(qw(limited last keyed awaited plain)), 10)), 'plain:1', 'no outcome waits that others could be waiting for');

# ---- slots ----

$worker = worker(qw(one batches any events/g));
fill($_, 30) foreach qw(one batches any);
$result = step($worker, 6, [], limits => [ { queue => 'one', slots => 1 }, { queue => 'batches', slots => 2, per_slot => 10 } ]);
is(counted(@{ $result->{deliveries} }), 'any:3 batches:20 one:1', 'queues have slots of their own, and a batch fills one');

my @full = map { +{ queue => $_, slots => 0 } } qw(one batches any);
my $wait = sleeping($worker, 3, [], limits => [ @full, { queue => 'events', group => 'g', per_slot => 2, batch_size => 3, messages_per_slot => 4, slots => 1 } ]);

sql(q{SELECT queen.push('events', '1', partition => 'p' || i % 3) FROM generate_series(1, 30) i});
is(join(' ', map { scalar @{ $_->{ids} } } @{ finish_wait($wait)->{deliveries} }), '3 1', 'a call sleeps beside full queues, and a slot takes so many messages of a log');
$worker = worker('single/g');
sql(q{SELECT queen.push('single', '1') FROM generate_series(1, 2)});
@held = taken($worker, 1);
push @{ $worker->{sources} }, 'unknown';
is(scalar taken($worker, 1, [ on('complete', @held) ]), 1, 'a partition goes on in the call that ends its lease, also with another list');
$worker = worker('ahead');
fill('ahead', 30);
is(scalar taken($worker, 2, [], ahead => 7, limits => [ { queue => 'ahead', slots => 1 } ]), 8, 'prefetching goes beyond the slots');
is(sql(qq{SELECT string_agg(json_array_length(queen.worker_take('$worker->{id}', '{ahead}', options => o) -> 'deliveries')::text, '')
	FROM unnest(ARRAY['{"limits": [{"queue": "ahead", "slots": 0}]}', '{}', '{}']::jsonb[]) o}), '011', 'a full queue is left out only of its own call');

my ($parked) = taken($worker, 0, [], ahead => 1);
my $phase = sub { later(5); step($worker, 0, [ with({@_}, on('extend', $parked)) ]); sql("SELECT get_byte(uuid_send(delivery_tag), 14) & 7 FROM queen.messages WHERE receipt = '$parked->{lease}'") };

is(join('', $phase->(), $phase->(started => \0), $phase->(started => \0, start => 'now')), '012', 'a prefetched job can be promised after a heartbeat, until it starts');
ok(!step($worker, 1, [], burst => \1, limits => [ { queue => 'ahead', slots => 0 } ])->{drained}, 'a burst does not end beside a full queue');

$wait = sleeping($worker, 0, []);
report($worker->{id}, undef, { wake => \1 });
ok(finish_wait($wait)->{more}, 'a full worker sleeps beside a backlog');

# ---- calls that take nothing after their sleep ----

$worker = worker('blocking');
fill('blocking', 1);
@held = taken($worker, 5);
foreach my $case ([ may_block => [ on('extend', @held) ] ], [ look => [] ])
{
	$wait = sleeping($worker, 4, $case->[1], $case->[0] => \1);
	later(0.1);
	fill('blocking', 1);
	$result = finish_wait($wait);
	is(@{ $result->{deliveries} } . " $result->{is_ready}", '0 1', "$case->[0]: the call only says that there is something");
	is(scalar taken($worker, 4), 1, "$case->[0]: which the next one takes");
}
$wait = sleeping($worker, 4, [], may_block => \1);
later(7);
fill('blocking', 1);
@held = @{ finish_wait($wait)->{deliveries} };
is(int($held[0]{lease_ms} / 1000), 307, 'without a handler it takes, and the lease counts from the call');
ok(!step($worker, 4, [ on('complete', @held) ], burst => \1)->{drained}, 'a burst looks again after its last outcome');
ok(decode_json(sql(statement($worker, 4, [], '1 h', burst => \1)))->{drained}, 'and then ends, without a sleep');

# ---- an answer is lost ----

$worker = worker('lost');
$worker->{take} = 2**31 - 2;
fill('lost', 1);
@held = taken($worker, 1);
fill('lost', 2);
taken($worker, 1);
$result = step($worker, 5, [ on('extend', @held) ], seen => $worker->{take} - 1);
is(said($result) . ' ' . @{ $result->{deliveries} }, 'held+ 0', 'the next call extends all, and takes nothing');
wait_for_sql($node, q{SELECT count(*) = 1 FROM queen.list_jobs('lost', 'running')}, 'the take to be given back');
is(join(' ', map { $_->{attempt} } taken($worker, 5)), '1 1', 'what the lost call took has used no attempt');

$worker = worker(qw(sick well));
fill('well', 1);
sql(q{
	CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF NEW.message = '2' THEN RAISE 'no'; END IF; RETURN NEW; END $$;
	CREATE TRIGGER refuse AFTER INSERT OR UPDATE ON queen.messages FOR EACH ROW WHEN (NEW.receipt IS NOT NULL) EXECUTE FUNCTION refuse();
	SELECT queen.enqueue('sick', '2')});
like(($node->psql('postgres', statement($worker, 1, [], '0', in_order => \1)))[2], qr/ERROR:  no/, 'a take fails');
step($worker, 5, [], seen => 0);
later(5);
$result = step($worker, 1, [], in_order => \1);
is(counted(@{ $result->{deliveries} }) . " $result->{problems}[0]{error}", 'well:1 could not take from queue "sick": no',
	'from then on, it stops no other queue');
sql('DROP TRIGGER refuse ON queen.messages');

# ---- running alone ----

sql(q{SELECT queen.create_queue('suspect', 'work', '{"worker_timeout": 0, "visibility_timeout": "1 min", "retry_delay": 0}')});
fill('suspect', 1);
foreach (1, 2)
{
	taken(worker('suspect'), 1);
	later(61);
}
$worker = worker('other');
fill('other', 1);
@held = taken($worker, 5);
push @{ $worker->{sources} }, 'suspect';

my @suspect = taken($worker, 4, [ on('extend', @held) ]);
my @asking = with({ start => 'alone' }, on('extend', @suspect));

fill('other', 1);
$result = step($worker, 3, [ on('extend', @held), @asking ]);
is(said($result) . " $result->{alone} " . @{ $result->{deliveries} }, 'held+ held+ 1 0', 'a suspect waits for the running job, and nothing else is delivered');
is(said(step($worker, 4, [ on('complete', @held), @asking ])), 'done held+ start', 'then it starts');
is(scalar taken($worker, 4, [ on('extend', @suspect) ]), 0, 'and runs alone');
later(31);
@held = taken($worker, 4, [ on('extend', @suspect) ]);
is(scalar @held, 1, 'for 30 seconds');
is(said(step($worker, 3, [ on('extend', @held), @asking ], state => 'stopping')), 'held done', 'a stopping worker need not start one');
is(said(decode_json(sql(statement($worker, 3, [ on('complete', @held) ], '1 h', state => 'stopping')))), 'done', 'it hears at once of its last outcome');
$wait = sleeping($worker, 4, [], state => 'stopping');
report($worker->{id}, undef, { wake => \1 });
ok(finish_wait($wait), 'and can then sleep until it is told to end');

resume_clock('wall');
done_testing();
