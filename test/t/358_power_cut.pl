# A power cut, which loses the WAL that was not flushed, takes back nothing that a client has seen, and doubles no handler's effect.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Handlers;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;
use Workers qw(suspend);

# The WAL writer is slow, so that there is much to lose. No page is written, which could get ahead of the cut.
my $node = handlers_node('power_cut', settings => "wal_writer_delay = 10s\nwal_writer_flush_after = 1GB\nshared_buffers = 128MB\nmax_wal_size = 1GB\nbgwriter_lru_maxpages = 0\nautovacuum = off\n");
my $segment_size = sql(q{SELECT setting FROM pg_settings WHERE name = 'wal_segment_size'});
my $cuts_with_loss = 0;

declare('jobs', queue => '"keep_finished": "1h", "max_delivery_attempts": 100');
sql(q{SELECT queen.subscribe('events', 'g'), queen.declare_queue('mail', 'work')});

# What others flush after the position was read is lost too: no client has heard of it, and no page has been written.
sub cut_power
{
	my ($session) = @_;
	my ($postmaster) = split /\n/, slurp_file($node->data_dir . '/postmaster.pid');
	my $own = $session->query_safe('SELECT pg_backend_pid()');

	suspend($postmaster);
	my @others = grep { $_ != $own } split ' ', slurp_file("/proc/$postmaster/task/$postmaster/children");
	my ($file, $offset, $lost) = split /\|/, $session->query_safe(q{
		SELECT file_name, file_offset, pg_current_wal_insert_lsn() - lsn FROM pg_current_wal_flush_lsn() lsn, pg_walfile_name_offset(lsn)});

	kill 'KILL', @others, $own, $postmaster;
	$session->{run}->kill_kill;
	wait_until(sub { !grep { (eval { slurp_file("/proc/$_/stat") } // '') =~ /\) [^Z]/ } @others, $own, $postmaster }, 'the processes to die');
	foreach my $path (grep { /\/([0-9A-F]{24})$/ && $1 ge $file } glob($node->data_dir . '/pg_wal/*'))
	{
		my $from = $path =~ /$file$/ ? $offset || $segment_size : 0;

		truncate($path, $from) && truncate($path, $segment_size) or die "$path: $!";
	}
	$cuts_with_loss += $lost > 0;
	$node->{_pid} = undef;
	unlink($node->data_dir . '/postmaster.pid');
	revive($node);
}

# Each shows the client the last thing that happens before a cut, and returns a query for whether it is still true.
my %last_words = (
	wait_job => sub {
		my ($session, $n) = @_;
		my $id = $session->query_safe(qq{SELECT queen.enqueue('jobs', '{"queue": "jobs", "n": $n, "see": "random()"}')});
		my ($result) = $session->query_safe("CALL queen.wait_job('jobs', '$id', '1h')") =~ /^completed\|"(.*)"\|$/ or die 'no result';

		return "SELECT array_agg(seen) = '{$result}' FROM effects WHERE n = '$n'";
	},
	timer => sub {
		my ($session, $n) = @_;

		$session->query_safe("SELECT queen.schedule('events', 'k$n', '$n', now() + '0.1s', partition => 'timers')");
		my $offset = wait_until(sub { $session->query_safe("SELECT msg_offset + 1 FROM queen.pop('events', 'g', partition => 'timers', wait => '1h', auto_ack => true)") }, 'an event');

		return "SELECT array_agg(msg_offset + 1) = '{$offset}' FROM queen.list_messages('events', max_rows => 1000) WHERE message = '$n'";
	},
	delayed_job => sub {
		my ($session, $n) = @_;

		$session->query_safe("SELECT queen.enqueue('mail', '$n', delay => '0.1s')");
		my $id = $session->query_safe(q{SELECT message_id FROM queen.dequeue('mail', 1, '1h', wait => '1h')});

		return "SELECT state = 'running' FROM queen.get_job('mail', '$id')";
	},
	handler => sub {
		my ($session, $n) = @_;

		$session->query_safe(qq{SELECT queen.enqueue('jobs', jsonb_build_object('queue', 'jobs', 'n', '$n.' || i)) FROM generate_series(1, 50) i});
		wait_until(sub { $session->query_safe("SELECT count(*) FROM effects WHERE n LIKE '$n.%'") }, 'an effect');
		return "SELECT count(*) = 50 AND count(DISTINCT n) = 50 FROM effects WHERE n LIKE '$n.%'";
	},
	unflushed => sub {
		my ($session, $n) = @_;

		$session->query_safe("SELECT queen.push('events', '$n', 'kept')");
		$session->query_safe("SET synchronous_commit = off; SELECT queen.push('events', '0', 'kept')");
		return "SELECT count(*) = 1 FROM queen.list_messages('events', max_rows => 1000) WHERE message = '$n'";
	});

my $n = 0;
foreach my $name ((sort keys %last_words) x 2)
{
	my $session = background($node);
	my $holds = $last_words{$name}->($session, ++$n);

	cut_power($session);
	await(q{count(*) = 0 FROM queen.list_jobs('jobs') WHERE state <> 'completed'});
	is(sql($holds), 't', "$name: what the client has seen is true after the cut");
}
cmp_ok($cuts_with_loss, '>=', 2, 'some cuts have lost WAL');
is(sql('SELECT count(*) - count(DISTINCT n) FROM effects'), 0, 'no effect is doubled');
is(sql('SELECT * FROM queen.verify()'), '', 'the tables are consistent');

$node->stop;
check_log($node);
done_testing;
