# Queen.pm: what the TAP tests share: servers with queen, load, and the checks that hold after any load.
package Queen;

use strict;
use warnings;

use Exporter 'import';
use Fcntl qw(LOCK_EX);
use FindBin;
use KeptSession;
use List::Util qw(min);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes qw(time sleep);

our @EXPORT = qw(turn_off new_node background load finish_load stop_load load_until drain wait_until wait_for_sql revive kill_and_revive
  check_log check_partitions check_cursors);

# If the server refuses a connection, psql may exit before its input is written, and these methods die. Try again then:
# a short input is written at once, so none of it has been run.
foreach my $method (\*PostgreSQL::Test::Cluster::psql, \*PostgreSQL::Test::Cluster::poll_query_until)
{
	my $original = *{$method}{CODE};

	no warnings 'redefine';
	*$method = sub {
		my $wants_list = wantarray;

		while (1)
		{
			my @result = eval { $wants_list ? $original->(@_) : scalar $original->(@_) };

			return $wants_list ? @result : $result[0] if @result;
			die $@ unless $@ =~ /^ack Broken pipe/ && length($_[2]) < 4096;
		}
	};
}

# Do what $node->init does, but run initdb only once for all tests of a run, and copy its result.
sub init_from_template
{
	my ($node, %options) = @_;
	my $template = "$PostgreSQL::Test::Utils::tmp_check/initdb_template";
	my $run = \&PostgreSQL::Test::Utils::system_or_bail;

	# the test modules of PostgreSQL 17 and later have INITDB_TEMPLATE for this
	no warnings 'redefine';
	local *PostgreSQL::Test::Utils::system_or_bail = sub {
		return $run->(@_) unless $_[0] eq 'initdb';
		open(my $lock, '>', "$template.lock") or die "$template.lock: $!";
		flock($lock, LOCK_EX) or die "$template.lock: $!";
		return $run->('cp', '-RPp', $template, $node->data_dir) if -d $template;
		$run->(@_);
		$run->('cp', '-RPp', $node->data_dir, "$template.$$");
		rename("$template.$$", $template) or die "$template: $!";
	};
	$node->init(%options);
}

my %settings_off = (cleanup => 'queen.maintain_interval = 0', collector => 'queen.collect_interval = 0', sleep => 'queen.sleep_after = -1');
my @turned_off;

# For all servers of a test that runs the cleanup or the collector by hand, or that follows single background processes.
sub turn_off
{
	$settings_off{$_} or die "cannot turn off $_" foreach @_;
	push @turned_off, @_;
}

# A server with the extension in database postgres, and queen's stock settings. settings: lines for postgresql.conf; preload: other libraries than queen.
sub new_node
{
	my ($name, %options) = @_;
	my $node = PostgreSQL::Test::Cluster->new($name);

	$ENV{PGCTLTIMEOUT} //= $PostgreSQL::Test::Utils::timeout_default;
	init_from_template($node, allows_streaming => $options{streaming});
	# on a slow machine, a commit may wait for longer than the default allows
	$node->append_conf('postgresql.conf', "queen.flush_timeout = ${PostgreSQL::Test::Utils::timeout_default}s");
	$node->append_conf('postgresql.conf', "shared_preload_libraries = '" . ($options{preload} // 'queen') . "'");
	# a server that is killed keeps what it has committed: the system's cache survives
	$node->append_conf('postgresql.conf', "max_connections = 150\nlog_statement = none\n" . join('', map { "$_\n" } @settings_off{@turned_off}) . ($options{settings} // ''));
	$node->start;
	$node->safe_psql('postgres', 'CREATE EXTENSION queen; CREATE EXTENSION queen_test') unless $options{no_extension};
	return $node;
}

# A session of its own, in database postgres unless the options name another. The others are those of background_psql.
sub background
{
	my ($node, %options) = @_;
	my $database = delete $options{database} // 'postgres';
	my $session = $node->background_psql($database, on_error_stop => 0, %options);

	# otherwise the timeout would limit the life of the session
	$session->set_query_timer_restart(1);
	return $session;
}

# Developers can ask for longer loads.
my $load_seconds = $ENV{QUEEN_LOAD_SECONDS} // 0;

# Start pgbench with scripts (name => text); options as it wants them. With -t, finish_load awaits it. Without, it runs
# until stop_load or load_until ends it.
sub load
{
	my ($node, $options, %scripts) = @_;
	my (@files, $out, $err);
	my $dir = PostgreSQL::Test::Utils::tempdir;

	foreach my $name (sort keys %scripts)
	{
		my ($weight) = $name =~ /\@(\d+)$/;
		append_to_file("$dir/" . ($name =~ s/\@.*//r) . '.sql', $scripts{$name});
		push @files, '-f', "$dir/" . ($name =~ s/\@.*//r) . '.sql' . (defined $weight ? "\@$weight" : '');
	}
	$options .= ' -T ' . int($PostgreSQL::Test::Utils::timeout_default + $load_seconds) unless $options =~ /-[tT]/;
	my @command = ('pgbench', '-n', '-h', $node->host, '-p', $node->port, split(' ', $options), @files, 'postgres');
	local $ENV{PGOPTIONS} = '-c client_min_messages=warning';
	# stop_load's signal must not kill a pgbench that has yet to install its handler
	local $SIG{ALRM} = 'IGNORE';
	my $run = { out => '', err => '' };
	$run->{h} = IPC::Run::start(\@command, '<', \undef, '>', \$run->{out}, '2>', \$run->{err});
	return $run;
}

# True when pgbench has ended well; says what it said otherwise.
sub finish_load
{
	my ($run, $what) = @_;
	my $well = $run->{h}->finish && $run->{err} !~ /aborted|ERROR/;

	local $Test::Builder::Level = $Test::Builder::Level + 1;
	ok($well, $what) or diag(substr($run->{err}, -3000));
	return $well;
}

sub is_running
{
	my ($run) = @_;

	return 0 unless $run->{h}->pumpable;
	$run->{h}->pump_nb;
	return 1;
}

# End loads as their -T would: each client completes its script. finish_load then tells how they went.
sub stop_load
{
	my @runs = @_;

	wait_until(sub {
		@runs = grep { is_running($_) } @runs;
		$_->{h}->signal('ALRM') foreach @runs;
		return !@runs;
	}, 'the load to end');
}

# Let loads run until a function returns true, but at least for QUEEN_LOAD_SECONDS. If one fails, all end at once.
sub load_until
{
	my ($condition, @runs) = @_;
	my $not_before = time + $load_seconds;

	local $PostgreSQL::Test::Utils::timeout_default = $PostgreSQL::Test::Utils::timeout_default + $load_seconds;
	wait_until(sub { grep({ !is_running($_) } @runs) || $condition->() && time >= $not_before }, 'the load to do enough');
	stop_load(@runs);
}

# Repeat a statement that pops, each time in a new transaction, until the group has completed all messages of the queue.
sub drain
{
	my ($node, $queue, $group, $statement) = @_;

	wait_until(sub {
		$node->safe_psql('postgres', qq{
			DO \$\$
			DECLARE
				n bigint;
			BEGIN
				LOOP
					$statement;
					GET DIAGNOSTICS n = ROW_COUNT;
					COMMIT;
					EXIT WHEN n = 0;
				END LOOP;
			END \$\$;
			SELECT sum(lag) FROM queen.lag('$queue', '$group')}) eq '0';
	}, "group $group to complete queue $queue");
}

# Start a server that was killed. That fails until its children have noticed, and exited.
sub revive
{
	my ($node) = @_;

	wait_until(sub {
		# a failed start takes the old postmaster's pid for that of a running one
		$node->{_pid} = undef;
		return $node->start(fail_ok => 1);
	}, 'the server to start');
}

# Kill a process of a server, or the server itself (0), and wait until it is there again.
sub kill_and_revive
{
	my ($node, $process) = @_;

	if ($process != 0)
	{
		kill 9, $process;
		# until the server has seen it, it looks as if all were well
		wait_until(sub { !kill(0, $process) }, 'the process to be reaped');
	}
	else
	{
		$node->kill9;
		revive($node);
	}
	wait_until(sub { system('pg_isready', '-q', '-h', $node->host, '-p', $node->port) == 0 }, 'the server to come back');
}

# Poll until a function returns true, and return that. The limit only ends a test that hangs.
sub wait_until
{
	my ($condition, $what) = @_;
	my $deadline = time + $PostgreSQL::Test::Utils::timeout_default;

	# most conditions start a psql, so long waits poll less often
	for (my $pause = 0.01;; $pause = min(1.5 * $pause, 0.1))
	{
		my $is_last = time > $deadline;
		my $result = $condition->();

		return $result if $result;
		die "timed out: $what" if $is_last;
		sleep($pause);
	}
}

# Poll until a query answers true. It may fail meanwhile.
sub wait_for_sql
{
	my ($node, $query, $what) = @_;
	$node->poll_query_until('postgres', $query) or die "timed out: $what";
}

# No crash, no assertion, no error that only a fault can raise.
sub check_log
{
	my ($node, $allowed) = @_;
	my $log = slurp_file($node->logfile);
	my @bad = grep { /PANIC|terminated by signal (?:6|11)|TRAP:|ERROR: .*(?:unexpected|could not read|duplicate key|attempted to (?:update|delete|lock) invisible|tuple concurrently|invalid memory|deadlock detected|corrupt)|WARNING: .*(?:leak|snapshot|still active|you don't own)/ }
		split /\n/, $log;

	@bad = grep { $_ !~ $allowed } @bad if defined $allowed;
	is(scalar @bad, 0, 'the server log tells of no fault') or diag(join("\n", @bad[0 .. ($#bad > 10 ? 10 : $#bad)]));
}

# What test/invariants counts must be none. The soak asks the same.
sub check_invariant
{
	my ($node, $database, $file, $what, $settings) = @_;
	my $query = slurp_file("$FindBin::RealBin/../invariants/$file.sql");

	is($node->safe_psql($database // 'postgres', ($settings // '') . $query), '0', $what);
}

# Offsets do not overlap and created_at never steps back, in any partition.
sub check_partitions
{
	my ($node, $database) = @_;

	check_invariant($node, $database, 'segments', 'segments neither overlap nor step back in time');
	check_invariant($node, $database, 'names', 'names are unique, no segment is an orphan');
}

# One live state for each identity, of the era that its changes ask for. Not by index: another plan must see the same.
sub check_cursors
{
	my ($node, $database) = @_;

	check_invariant($node, $database, 'cursors', 'one live state row for each cursor, in its era',
		'SET enable_indexscan = off; SET enable_indexonlyscan = off; SET enable_bitmapscan = off;');
}

1;
