# Which leases of workers survive a promotion. One that does not is given back by its outcome, without using an attempt.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use JSON::PP;
use PostgreSQL::Test::Cluster;
use Queen;
use Test::More;

my $worker = '00000000-0000-0000-0000-000000000001';
my $node = new_node('first', streaming => 1);
my $queues = 0;

sub sql { return $node->safe_psql('postgres', $_[0]); }
sub refusal { return ($node->psql('postgres', "\\set VERBOSITY sqlstate\n$_[0]"))[2] =~ s/.*ERROR: *//sr; }

sub take
{
	my ($queue) = @_;

	return decode_json(sql("SELECT queen.worker_take('$worker', '{$queue}', " . ($queue =~ /^log/ ? q{'{g}'} : 'NULL') . ')'))->{deliveries}[0];
}

sub new_job
{
	my $queue = 'q' . ++$queues;

	sql(qq{SELECT queen.create_queue('$queue', 'work', '{"visibility_timeout": "1 h"}'), queen.enqueue('$queue', '1', max_attempts => ${\($_[0] // 2)})});
	return take($queue);
}

sub new_lease
{
	my $queue = 'log' . ++$queues;

	sql(qq{SELECT queen.create_queue('$queue', 'log', '{"lease_time": "1 h"}'), queen.subscribe('$queue', 'g'), queen.push('$queue', '1')});
	return take($queue);
}

# Returns the answer, and the attempt of the next delivery.
sub report
{
	my ($delivery, $outcome, %fields) = @_;
	my $reports = encode_json([ { %$delivery{qw(id lease)}, outcome => $outcome, %fields } ]);
	my $answer = decode_json(sql("SELECT queen.worker_report('$worker', \$\$$reports\$\$)"))->{answers}[0];

	return join ' ', grep { defined } @$answer{qw(status sqlstate)}, (take($delivery->{queue}) // {})->{attempt};
}

sub add_standby
{
	my ($name) = @_;
	my $standby = PostgreSQL::Test::Cluster->new($name);

	$node->backup($name);
	$standby->init_from_backup($node, $name, has_streaming => 1);
	$standby->start;
	return $standby;
}

sub replace
{
	my ($standby, $mode) = @_;

	$node->wait_for_catchup($standby);
	$node->stop($mode);
	$standby->promote;
	$node = $standby;
}

my @jobs = map { new_job() } 1 .. 3;
my @leases = map { new_lease() } 1, 2;

$node->restart;
is(report($jobs[0], 'extend') . ' ' . report($leases[0], 'extend'), 'held held', 'leases survive a restart');
replace(add_standby('second'), 'fast');
is(report($jobs[0], 'complete') . ' ' . report($leases[0], 'complete'), 'done done', 'and a switchover');
is(refusal("SELECT queen.complete('$jobs[1]{id}', '$jobs[1]{lease}')"), '', 'also for a completion in SQL');

my ($completed, $failed, $sending, $expiring, $once) = map { new_job() } 1 .. 5;
my $single = new_job(1);
my ($lease, $lapsing) = map { new_lease() } 1, 2;

sql("SELECT queen.retry('$expiring->{id}', '$expiring->{lease}', '0')");
$expiring = take($expiring->{queue});
report($once, 'extend', once => \1);
replace(add_standby('third'), 'immediate');
is(report($completed, 'extend'), 'held', 'after a failover, a job stays with its running handler');
is(refusal("SELECT queen.complete('$completed->{id}', '$completed->{lease}')"), 'QN001', 'which cannot complete it');
is(sql("SELECT queen.save_step('$completed->{id}', '$completed->{lease}', 'ship', '1')"), 'f', 'or save a step');
is(report($completed, 'complete'), 'lost QN001 1', 'its outcome gives it back, and uses no attempt');
is(report($failed, 'fail', error => 'no such order'), 'lost QN001 1', 'nor does a failure count');
report($sending, 'complete', send => '[{"queue": "next", "message": 1}]');
is(take('next'), undef, 'and nothing is sent');
sql("UPDATE queen.messages SET visible_at = delivered_at WHERE receipt = '$expiring->{lease}'");
sql("UPDATE queen.log_cursors SET lease_until = now() WHERE lease = '$lapsing->{lease}'");
$node->restart;
is(sql("SELECT count(*) FROM queen.list_jobs('$expiring->{queue}', 'dead')"), 0, 'a job on its last attempt does not die with its worker');
is(join(' ', map { take($_->{queue})->{attempt} } $expiring, $lapsing), '2 1', 'since no attempt is used then either');
is(refusal("SELECT queen.ack('$lease->{lease}')"), 'QN001', 'an event cannot be acknowledged');
is(report($lease, 'extend', offset => 1) . ' ' . report($lease, 'complete'), 'held lost QN001 1', 'and is delivered again');
is(report($single, 'complete') . ' ' . report($once, 'complete'), 'done done', 'work that may start only once keeps its lease');

my $standby = add_standby('fourth');

sql(q{ALTER SYSTEM SET synchronous_standby_names = '*'});
$node->restart;
($completed, $lease) = (new_job(), new_lease());
replace($standby, 'immediate');
is(report($completed, 'complete') . ' ' . report($lease, 'complete'), 'done done', 'all leases survive the promotion of a synchronous standby');

done_testing();
