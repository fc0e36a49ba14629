# A log that a timer has created becomes a work queue at its first use as one, unless somebody has used it as a log.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use AppWorkers;
use Queen;
use Test::More;

my $node = workers_node('guessed_logs', settings => "queen.timers = off\n");

sub schedule { sql("SELECT queen.schedule('$_[0]', '$_', '$_', delay => '0'" . ($_[2] // '') . ')') foreach @{ $_[1] // [ 1, 2 ] } }
sub fire { schedule(@_); sql('SELECT queen.fire_timers()') }
sub kind { return sql("SELECT kind FROM queen.queues WHERE name = '$_[0]'") }
sub jobs { return sql("SELECT string_agg(message::text, ' ' ORDER BY message) FROM queen.list_jobs('$_[0]')") }
sub state_of { return ($node->psql('postgres', "\\set VERBOSITY sqlstate\n$_[0]"))[2] =~ s/.*ERROR: +//sr }

# ---- each first use converts it

sql(q{CREATE FUNCTION handle(job jsonb) RETURNS void LANGUAGE sql AS 'SELECT pg_advisory_xact_lock(1)'});
my $gate = background($node);
$gate->query_safe('SELECT pg_advisory_lock(1)');

my %uses = (
	enqueue => [ q{queen.enqueue('Q', '3')}, '1 2 3' ],
	delayed => [ q{queen.enqueue('Q', '3', delay => '1 h')}, '1 2 3' ],
	timer => [ q{queen.schedule('Q', 'k', '3', delay => '1 h', priority => 'high')}, '1 2 3' ],
	flow => [ q{queen.enqueue_flow('[{"queue": "Q", "message": 3}]')}, '1 2 3' ],
	dequeue => [ q{queen.dequeue('Q')}, '1 2' ],
	any => [ q{queen.dequeue_any('{Q}')}, '1 2' ],
	declared => [ q{queen.declare_queue('Q', 'work', '{"max_delivery_attempts": 3}')}, '1 2' ],
	handler => [ q{queen.declare_handler('Q', 'handle(jsonb)')}, '1 2' ]);

foreach my $queue (sort keys %uses)
{
	fire($queue, [$_]) foreach 1, 2;
	my $before = kind($queue);

	sql('SELECT ' . $uses{$queue}[0] =~ s/Q/$queue/r);
	is("$before " . kind($queue) . ' ' . jobs($queue), "log work $uses{$queue}[1]", "$queue: the timers' messages are jobs");
}
$gate->quit;

my $id = sql(q{SELECT message_id FROM queen.schedule_bytes('bytes', 'k', '\x00ff', delay => '0', headers => '{"a": 1}')});
sql('SELECT queen.fire_timers()');
sql(q{BEGIN; SELECT queen.dequeue('bytes'); ROLLBACK});
is(kind('bytes'), 'log', 'a rollback undoes the conversion');
is(sql(q{SELECT message_id, payload, headers FROM queen.dequeue('bytes')}), qq{$id|\\x00ff|{"a": 1}}, 'a job has the id and the content of its timer');

sql(q{SELECT queen.declare_cron('nightly', 'rule', '@daily', '1'); UPDATE queen.log_timers SET deliver_at = now() WHERE queue = 'nightly'});
sql('SELECT queen.fire_timers()');
sql(q{SELECT queen.complete(message_id, receipt) FROM queen.dequeue('nightly')});
is(sql(q{SELECT outcome FROM queen.list_cron_runs('nightly', 'rule')}), 'completed', 'the run of a cron rule goes on as a job');

sql(q{SET queen.max_queues = 100; SELECT queen.schedule('reserved', 'k', '1', delay => '1 h'); SELECT queen.enqueue('reserved', '2'); RESET ALL});
is(jobs('reserved'), '1 2', 'a log that a quota has made at once is a guess, too');

# ---- workers

fire('worker');
is(scalar take(new_worker({ sources => [ { queue => 'worker' } ] }), 'worker', 10), 2, "a worker's declaration converts it");

sql(q{CREATE ROLE consumer; SELECT queen.grant_consumer('consumer')});
my $as_consumer = sub { sql("SET ROLE consumer; SELECT queen.worker_$_[0]('${\('7' x 32)}', $_[1]); RESET ROLE") };
my @declaration = (declare => q{'{"sources": [{"queue": "early"}]}'});

$as_consumer->(@declaration);
fire('early');
like($as_consumer->(take => q{'{early}'}), qr/"declare": ?true/, 'a worker that came before the timer, and could not create the queue, is told to declare again');
$as_consumer->(@declaration);
is(jobs('early'), '1 2', 'which converts it');

# ---- what confirms the guess

my %confirmations = (
	pushed => q{queen.push('Q', '3')},
	subscribed => q{queen.subscribe('Q', 'g')},
	unsubscribed => q{queen.unsubscribe('Q', 'g') FROM queen.subscribe('Q', 'g')},
	encrypted => q{queen.configure('Q', '{"encrypted": false}')},
	declared_log => q{queen.declare_queue('Q', 'log')},
	configured => q{queen.configure('Q', '{"retention": "1 day"}')},
	partitioned => q{queen.schedule('Q', 'k', '3', delay => '0', partition => 'p')});

foreach my $queue (sort keys %confirmations)
{
	fire($queue, [1]);
	sql('SELECT ' . $confirmations{$queue} =~ s/Q/$queue/gr);
	fire($queue, [2]);
	is(state_of("SELECT queen.enqueue('$queue', '4')") . ' ' . kind($queue), '42809 log', "$queue: it stays a log");
}
is(sql(q{SELECT count(*) FROM queen.list_messages('pushed')}), 3, 'with all its messages');

my $secret = q{queen.schedule('secret', 'k', '{"queen_codec": "aes", "json": "AAAA"}', delay => '0')};
sql("SELECT $secret; SELECT queen.fire_timers(); SELECT $secret");
is(state_of(q{SELECT queen.enqueue('secret', '1')}), '55000', 'a conversion lets no plain job into an encrypted queue');

# ---- other transactions

my $other = background($node);
my $blocked = q{SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'};

fire('raced');
$other->query_safe(q{BEGIN; SELECT queen.enqueue('raced', '3')});
schedule('raced', [4]);
is(sql('SELECT queen.fire_timers()'), 0, 'a timer waits for an open conversion');
my $second = background($node);
$second->query_until(qr/start/, "\\echo start\nSELECT queen.enqueue('raced', '5');\n");
wait_for_sql($node, $blocked, 'the second conversion to wait');
$other->query_safe('COMMIT');
$second->query_safe('SELECT 1');
sql('SELECT queen.fire_timers()');
is(jobs('raced'), '1 2 3 4 5', 'as does a second conversion, and each message is one job');

fire('popped');
$other->query_safe(q{BEGIN; SELECT queen.pop('popped')});
is(state_of(q{SELECT queen.enqueue('popped', '3')}), '42809', 'the group of an open transaction counts');
$other->query_safe('COMMIT');

# a push reaches the log only at its commit, and must not go into one that has been converted since
fire('late');
$other->query_safe(q{BEGIN; SELECT queen.push('late', '3')});
sql(q{SELECT queen.enqueue('late', '4')});
$other->query("COMMIT");
like($other->{stderr}, qr/is a work queue/, 'a push that commits after the conversion fails');

$_->quit foreach $other, $second;
sql('CALL queen.maintain()');
is(sql('SELECT count(*) FROM queen.verify()'), 0, 'nothing is damaged');
check_log($node);
$node->stop;
done_testing();
