# Projection.pm: what the seeded tests of copies share: a server with an ordinary role, writers, and crashes.
# SEED=1 decides the writes, the steps and their order.
package Projection;

use strict;
use warnings;

use Exporter 'import';
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

our @EXPORT = qw(projection_node sql error_of await pick session start_writers await_writes stop_writers keeper crash catch_up);

my @as_owner = (extra_params => [ '-U', 'shop' ]);
my ($node, @loads, %last_scripts);

# The script, which a superuser runs, must create the role shop.
sub projection_node
{
	my ($script) = @_;
	my $seed = $ENV{SEED} || 1;

	# The test modules turn restart_after_crash off.
	$node = new_node('projection', settings => 'restart_after_crash = on');
	note("SEED=$seed");
	srand($seed);
	$node->safe_psql('postgres', $script);
	sql('CREATE SEQUENCE writes');
	return $node;
}

sub sql { return $node->safe_psql('postgres', $_[0], @as_owner, timeout => $PostgreSQL::Test::Utils::timeout_default); }
sub error_of { return ($node->psql('postgres', "\\set VERBOSITY verbose\n$_[0]", @as_owner))[2]; }
sub pick { return $_[ rand @_ ]; }

sub await
{
	my ($condition) = @_;

	return wait_until(sub { sql("SELECT $condition") eq 't' }, $condition);
}

sub session
{
	my $session = background($node, @as_owner);

	$session->{pid} = $session->query_safe('SELECT pg_backend_pid()');
	return $session;
}

# The scripts get an even :id up to $rows, and a number :n. They leave odd ids alone, so that the test can lock those rows.
sub start_writers
{
	my ($rows, %scripts) = @_;

	$_ = "\\set id 2 * random(1, $rows / 2)\n\\set n random(1, 999)\n" . s/; /;\n/gr . "\nSELECT nextval('writes');" foreach values %scripts;
	%last_scripts = %scripts;
	start_load();
}

sub start_load
{
	push @loads, load($node, '-U shop -c 3 -R 300 --random-seed ' . int(rand(1e9)), %last_scripts);
	await_writes();
}

sub await_writes { await('last_value > ' . (10 + int(rand(40))) . ' + ' . sql('SELECT last_value FROM writes') . ' FROM writes'); }

sub stop_writers
{
	stop_load(@loads);
	finish_load($_, 'no writer has failed') foreach splice @loads;
}

sub keeper
{
	return wait_until(sub { $node->safe_psql('postgres', q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'queen keeper' AND datname = 'postgres'}) }, 'a keeper');
}

# Kills a process, or the postmaster (0), and starts the writers again.
sub crash
{
	kill_and_revive($node, $_[0]);
	$_->{h}->kill_kill foreach splice @loads;
	start_load();
}

# Waits until no rows are being sent again, and the groups (queue/group) have completed all events.
sub catch_up
{
	my $groups = join ',', @_;

	await(q{count(*) = 0 FROM queen.list_captures() WHERE problem ~ 'being sent again'});
	await("coalesce(sum(lag), 0) = 0 FROM unnest('{$groups}'::text[]) g, queen.lag(split_part(g, '/', 1), split_part(g, '/', 2))");
}

1;
