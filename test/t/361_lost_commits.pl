# A handler commits by itself, the server loses that commit but keeps the lease, and the worker goes on with the lease. The message must run
# again, if it may, without using an attempt. If the commit has survived, it must not. test/failover does the same with the libraries.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use JSON::PP;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $worker = '00000000-0000-0000-0000-000000000001';
my $node = my $primary = new_node('primary', streaming => 1, settings => "restart_after_crash = on\n");

sub sql { return $node->safe_psql('postgres', $_[0]); }
sub quoted { return defined $_[0] ? "\$\$$_[0]\$\$" : 'NULL'; }

# The handler's connection has only what it was granted by hand.
sub as_handler { return sql("BEGIN; SET LOCAL ROLE handler; $_[0]; COMMIT"); }

sub take
{
	my ($queue, $group) = @_;
	my $groups = defined $group ? "'{$group}'" : 'NULL';

	return decode_json(sql(qq{SELECT queen.worker_take('$worker', '{$queue}', $groups, options => '{"batch_size": 10}')}))->{deliveries}[0];
}

# Each delivery has a queue of its own.
sub new_job
{
	my ($queue) = @_;
	my $attempts = $queue =~ /single/ ? 1 : 2;

	sql(qq{SELECT queen.create_queue('$queue', 'work', '{"max_delivery_attempts": $attempts, "retry_delay": 0, "visibility_timeout": "1 h"}'), queen.enqueue('$queue', '1')});
	return take($queue);
}

sub new_lease
{
	my ($queue) = @_;

	sql(qq{SELECT queen.create_queue('$queue', 'log', '{"max_deliveries": 2, "retry_delay": 0, "lease_time": "1 h"}'), queen.subscribe('$queue', 'g')});
	sql("SELECT queen.push('$queue', '1') FROM generate_series(1, 3)");
	return take($queue, 'g');
}

sub account { my ($delivery, %commits) = @_; return encode_json({ server_run => $delivery->{server_run}, %commits }); }
sub checked { my ($delivery) = @_; return 'queen.check_lease(' . join(', ', map { quoted($_) } @$delivery{qw(id lease committed)}) . ')'; }

sub report
{
	my ($delivery, $outcome, %fields) = @_;
	my $reports = encode_json([ { %$delivery{qw(id lease committed)}, outcome => $outcome, %fields } ]);
	my $answer = decode_json(sql("SELECT queen.worker_report('$worker', " . quoted($reports) . ')'))->{answers}[0];

	return join ' ', grep { defined } @$answer{qw(status sqlstate)};
}

sub complete
{
	my ($job) = @_;
	my $is_done = as_handler("SELECT queen.complete('$job->{id}', ${\checked($job)})");

	$job->{committed} = account($job, completed => JSON::PP::true) if $is_done eq 't';
	return $is_done;
}

sub save
{
	my ($job, $step, %failure) = @_;
	my $is_saved = as_handler("SELECT queen.save_step('$job->{id}', ${\checked($job)}, '$step', '1', '${\encode_json(\%failure)}')");

	$job->{committed} = account($job, steps => [ { step => $step, %failure } ]);
	return $is_saved;
}

sub add_children
{
	my ($job) = @_;

	sql(qq{SELECT queen.enqueue_children('$job->{id}', '$job->{lease}', 'parts', '[{"queue": "parts", "message": 1}]')});
	$job->{committed} = account($job, steps => [ { step => 'parts' } ]);
}

sub await_children { return sql("SELECT outcome FROM queen.await_step('$_[0]{id}', ${\checked($_[0])}, 'parts')"); }

sub ack
{
	my ($lease, $offset) = @_;
	my $count = as_handler("SELECT queen.ack(${\checked($lease)}, $offset)");

	$lease->{committed} = account($lease, acked => $offset);
	return $count;
}

# The attempt, and in a log the first offset, of the next delivery.
sub next_delivery
{
	my $next = take(@{ $_[0] }{qw(queue group)});

	return $next ? join(' ', grep { defined } @$next{qw(attempt offset)}) : 'none';
}

my %first_commits = (
	(map { $_ => \&complete } qw(whole single once postponed broken)),
	(map { $_ => sub { save($_[0], 'charge') } } qw(last_step next_step completion failed refused)),
	children => \&add_children,
	failure => sub { save($_[0], 'charge', failure => 1) },
	(map { $_ => sub { ack($_[0], 0) } } qw(log_outcome log_heartbeat log_ack log_broken)));

sub deliveries { my ($fate) = @_; return map { $_ => (/^log/ ? \&new_lease : \&new_job)->("${fate}_$_") } keys %first_commits; }
sub commit { my (%deliveries) = @_; $first_commits{$_}->($deliveries{$_}) foreach keys %deliveries; }

sql(q{CREATE ROLE handler; GRANT USAGE ON SCHEMA queen TO handler; GRANT EXECUTE ON FUNCTION queen.complete, queen.save_step, queen.ack TO handler});
$primary->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($primary, 'base', has_streaming => 1);
$standby->start;

# ---- within one run of the server ----

my $job = new_job('rolled_back');
$job->{committed} = account($job, completed => JSON::PP::true, steps => [ { step => 'charge' } ]);
is(sql("SELECT ${\checked($job)}"), $job->{lease}, 'what is missing was rolled back by the handler, so its lease stays valid');
is(report($job, 'complete'), 'retrying 40000', 'but after its own completion, only that commit would have completed the job');

$job = new_job('step_rolled_back');
$job->{committed} = account($job, steps => [ { step => 'charge' } ]);
is(report($job, 'complete') . ' ' . next_delivery($job), 'done none', 'any other outcome counts');

$job = new_job('malformed');
$job->{committed} = '{"completed": true}';
is(report($job, 'complete'), 'retrying 22004', 'an account that cannot be read fails the attempt');

sql('CREATE ROLE stranger; GRANT USAGE ON SCHEMA queen TO stranger');
like(($node->psql('postgres', "SET ROLE stranger; SELECT ${\checked($job)}"))[2], qr/permission denied/, 'a role that cannot use a lease cannot check it');

# ---- a failover to a standby that was synchronous at the deliveries, so that their leases survive ----

sub name_standbys { sql("ALTER SYSTEM SET synchronous_standby_names = '$_[0]'"); $primary->restart; }

name_standbys('*');

my %kept = deliveries('kept');
my %lost = deliveries('lost');
my $plain = new_job('plain');
commit(%kept);
$primary->wait_for_catchup($standby, 'replay', $primary->lsn('flush'));
name_standbys('');
$standby->stop;
commit(%lost);
$primary->stop('immediate');
$standby->start;
$standby->promote;
$node = $standby;

is(report($plain, 'complete') . ' ' . next_delivery($plain), 'done none', 'a job without commits of its own keeps its lease');

is(report($kept{whole}, 'complete') . ' ' . next_delivery($kept{whole}), 'lost none', 'a completion that has survived is not repeated');
is(report($kept{$_}, 'complete') . ' ' . next_delivery($kept{$_}), 'done none', "nor is a job with its $_") foreach qw(last_step failure);
is(save($kept{next_step}, 'ship'), 't', 'a step follows one that has survived');
is(await_children($kept{children}), 'waiting', 'so does the wait for children');
is(complete($kept{completion}), 't', 'so does a completion');
is(report($kept{failed}, 'retry'), 'retrying', 'a failure counts');
is(ack($kept{log_ack}, 1), 1, 'an ack follows one that has survived');
is(report($kept{log_outcome}, 'complete') . ' ' . next_delivery($kept{log_outcome}), 'done none', 'so does an outcome');
is(report($kept{log_heartbeat}, 'extend', offset => 2), 'held', 'a heartbeat holds its lease');
is(sql(q{SELECT lag FROM queen.list_groups('kept_log_heartbeat')}), 1, 'and completes the earlier messages');

is(report($lost{whole}, 'complete', send => '[{"queue": "sent", "message": 1}]'), 'lost QN001', 'a completion that was lost is not made up for');
is(sql(q{SELECT count(*) FROM queen.describe_queues('sent')}), 0, 'its outcome sends nothing');
is(report($lost{last_step}, 'extend'), 'held', 'a job with a lost step stays with its running handler');
is(report($lost{$_}, 'complete'), 'lost QN001', "a job cannot end without its $_") foreach qw(last_step failure);
is(save($lost{next_step}, 'ship'), 'f', 'no step follows one that was lost');
is(await_children($lost{children}), 'lost', 'nor does the wait for children, which would never end');
like(eval { complete($lost{completion}) } // $@, qr/the receipt of job \S+ is not valid/, 'nor does a completion');
is(report($lost{$_}, 'requeue'), 'lost QN001', "its worker gives it back: $_") foreach qw(next_step children completion);
is(next_delivery($lost{$_}), 1, "the job runs again in the same attempt: $_") foreach qw(whole last_step failure next_step children completion);
is(report($lost{failed}, 'retry') . ' ' . next_delivery($lost{failed}), 'retrying 2', 'a failure counts all the same');
is(report($lost{refused}, 'complete', headers => '{}'), 'retrying 22023', 'so does a report that is refused');
is(report($lost{broken}, 'fail'), 'dead', 'a handler whose commit has failed can give up');
is(report($lost{postponed}, 'postpone', delay => 3600) . ' ' . next_delivery($lost{postponed}), 'done none', 'or postpone its job');
is(report($lost{single}, 'complete'), 'dead QN001', 'a job with a single attempt does not start again');
is(report($lost{once}, 'complete', once => JSON::PP::true), 'dead QN001', 'nor does one that must start only once');
like(sql(q{SELECT it::text FROM queen.search_dead('lost_single') it}), qr/a commit of its handler was lost/, 'its dead letter says why');

like(($node->psql('postgres', "SELECT queen.ack(${\checked($lost{log_ack})}, 1)"))[2], qr/lease \S+ is lost/, 'no ack follows one that was lost');
is(report($lost{log_ack}, 'retry', offset => 1), 'lost QN001', 'the error that follows passes over no message');
is(report($lost{log_outcome}, 'complete'), 'lost QN001', 'no outcome completes the message');
is(report($lost{log_heartbeat}, 'extend', offset => 2), 'held', 'a heartbeat holds its lease');
is(report($lost{log_heartbeat}, 'requeue', offset => 2), 'lost QN001', 'but completes nothing');
is(next_delivery($lost{$_}), '1 0', "the first message comes again in the same attempt: $_") foreach qw(log_ack log_outcome log_heartbeat);
is(report($lost{log_broken}, 'retry', offset => 0) . ' ' . next_delivery($lost{log_broken}), 'retrying 2 0', 'a message whose own ack has failed uses an attempt');

# ---- crashes, which the postmaster outlives ----

# Any process may flush an asynchronous commit. To recovery, one that it has lost is the same as one that was never made.
foreach my $crash (1, 2)
{
	$job = new_job("crash_$crash");

	my $session = background($node);
	my $backend = $session->query_safe('SELECT pg_backend_pid()');

	$session->query_safe("BEGIN; SELECT queen.complete('$job->{id}', '$job->{lease}')");
	kill_and_revive($node, $backend);
	$session->{run}->kill_kill;
	$job->{committed} = account($job, completed => JSON::PP::true);
	is(report($job, 'complete') . ' ' . next_delivery($job), 'lost QN001 1', "a completion that crash $crash has undone is repeated");
}

is(sql('SELECT count(*) FROM queen.verify()'), 0, 'the tables agree');
$node->stop;
check_log($_) foreach $primary, $standby;
done_testing();
