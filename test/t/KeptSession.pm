# KeptSession.pm: lets safe_psql and poll_query_until reuse one psql for each server, since starting it costs far more than most statements.
#
# DISCARD ALL follows each script, but queen's own caches in the backend stay warm. A test that is about those, or about sessions
# that end, sets $KeptSession::enabled = 0. QUEEN_FRESH_SESSIONS=1 does that for all tests.
package KeptSession;

use strict;
use warnings;

use File::Temp ();
use POSIX ();
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;

our $enabled = !$ENV{QUEEN_FRESH_SESSIONS};

my %sessions;    # by port
my $end_mark = "end of script $$";

# What DISCARD ALL does not undo, what only a new session notices, and what an idle session would be in the way of.
my $needs_new_session = qr/
	\\[a-z] | \bFROM\s+stdin\b | \bLOAD\s+' | pg_reload_conf | pg_terminate_backend | \bCONNECT\b
	| \b(?:CREATE|ALTER|DROP)\s+(?:DATABASE|SYSTEM|ROLE|USER)\b/xi;

sub close_session
{
	my $session = delete $sessions{ $_[0] } or return;

	local ($?, $SIG{PIPE}) = (0, 'IGNORE');
	close($session->{in});
	waitpid($session->{pid}, 0);
}

# Returns the output, or undef if psql has exited, as it does after an error.
sub exchange
{
	my ($session, $script, $timeout) = @_;
	my ($output, $awaited) = ('', '');

	vec($awaited, fileno($session->{out}), 1) = 1;
	local $SIG{PIPE} = 'IGNORE';
	syswrite($session->{in}, "$script\n;\n\\echo $end_mark\n");
	until ($output =~ s/\n?\Q$end_mark\E\n\z//)
	{
		my $ready = select(my $readable = $awaited, undef, undef, $timeout);

		next if $ready < 0 && $!{EINTR};    # the test modules of PostgreSQL 18 have a handler for SIGCHLD
		if ($ready == 0)
		{
			kill 'KILL', $session->{pid};
			die "psql timed out: $script";
		}
		sysread($session->{out}, $output, 1 << 20, length $output) or return;
	}
	return $output;
}

sub session_for
{
	my ($node, @arguments) = @_;
	my $key = join ' ', @arguments, map { "$_=$ENV{$_}" } sort grep { /^PG/ } keys %ENV;
	my $session = $sessions{ $node->port };

	# it may have died with its server
	return $session if $session && $session->{key} eq $key && defined exchange($session, '');
	close_session($node->port);
	$session = { key => $key, errors => File::Temp->new };
	pipe(my $input, $session->{in}) && pipe($session->{out}, my $output) or die "could not create a pipe: $!";
	$session->{pid} = fork // die "could not fork: $!";
	if ($session->{pid} == 0)
	{
		local %ENV = $node->_get_env;

		POSIX::dup2(fileno($input), 0);
		POSIX::dup2(fileno($output), 1);
		POSIX::dup2(POSIX::open($session->{errors}->filename, POSIX::O_WRONLY | POSIX::O_APPEND), 2);
		# the pipes of IPC::Run are inherited, and its programs would never see the end of their input
		POSIX::close($_) foreach grep { $_ > 2 } map { /(\d+)$/ } glob('/dev/fd/*');
		exec($node->installed_command('psql'), qw(-XAtq -v ON_ERROR_STOP=1 -f -), @arguments) or POSIX::_exit(127);
	}
	return $sessions{ $node->port } = $session;
}

# Returns standard output, or undef after an error, and standard error.
sub run_script
{
	my ($node, $database, $script, %options) = @_;
	my $session = session_for($node, '-d', $node->connstr($database), @{ $options{extra_params} // [] });
	my $output = exchange($session, $script, $options{timeout});
	my $errors = slurp_file($session->{errors}->filename);

	truncate($session->{errors}, 0);
	# like the end of a session; it fails if a transaction was left open, which is then rolled back
	close_session($node->port) unless defined exchange($session, 'DISCARD ALL; SELECT pg_stat_force_next_flush()');
	return ($output, $errors);
}

# A longer script could fill both pipes.
sub may_reuse
{
	my ($script, %options) = @_;

	delete $options{timeout};
	delete $options{extra_params} if "@{ $options{extra_params} // [] }" =~ /^-U \S+$/;
	return $enabled && !%options && length $script < 30000 && !utf8::is_utf8($script) && $script !~ $needs_new_session;
}

# The replacement gets the original method first.
sub wrap
{
	my ($name, $replacement) = @_;
	my $original = PostgreSQL::Test::Cluster->can($name);

	no strict 'refs';
	no warnings 'redefine';
	*{"PostgreSQL::Test::Cluster::$name"} = sub { return $replacement->($original, @_) };
}

wrap(safe_psql => sub {
	my ($original, $node, $database, $script, %options) = @_;

	return $original->($node, $database, $script, %options) unless may_reuse($script, %options);

	my ($output, $errors) = run_script($node, $database, $script, %options);

	die "error running SQL: '$errors'\nwith sql '$script'" unless defined $output;
	print "#### Begin standard error\n$errors#### End standard error\n" if $errors ne '';
	return $output;
});

wrap(poll_query_until => sub {
	my ($original, $node, $database, $query, $expected) = @_;
	my ($output, $errors);

	return $original->($node, $database, $query, $expected) unless may_reuse($query);
	foreach my $round (1 .. 10 * $PostgreSQL::Test::Utils::timeout_default)
	{
		($output, $errors) = run_script($node, $database, $query);
		return 1 if defined $output && $output eq ($expected // 't') && $errors eq '';
		select(undef, undef, undef, $round < 10 ? $round / 100 : 0.1);
	}
	Test::More::diag("poll_query_until timed out: $query\nlast output: " . ($output // '') . "\n$errors");
	return 0;
});

# A standby follows such a change too, so all sessions go.
wrap(psql => sub {
	my $original = shift;

	close_session($_) foreach $_[2] =~ $needs_new_session ? keys %sessions : ();
	return $original->(@_);
});

foreach my $name (qw(stop restart reload kill9))
{
	wrap($name => sub {
		my $original = shift;

		close_session($_[0]->port);
		return $original->(@_);
	});
}

1;
