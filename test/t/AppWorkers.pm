# AppWorkers.pm: the calls of the workers' protocol, each in a session of its own. A source is "queue" or "queue/group".
package AppWorkers;

use strict;
use warnings;

use Exporter 'import';
use JSON::PP;
use Queen;
use Workers;

our @EXPORT = qw(workers_node sql new_worker declare take on report seen call_wait start_call start_wait finish_wait kill_wait);

my $node;
my ($workers, $waits) = (0, 0);

# Leases are long only where a keeper can cut them.
sub workers_node
{
	$node = new_node(@_);
	come($node, 'postgres', 'background workers');
	return $node;
}

sub sql { return $node->safe_psql('postgres', $_[0], timeout => $PostgreSQL::Test::Utils::timeout_default); }
sub json { return defined $_[0] ? q{$$} . encode_json($_[0]) . q{$$} : 'NULL'; }
sub call { my ($name, $worker, @arguments) = @_; return decode_json(sql("SELECT queen.worker_$name('$worker', " . join(', ', @arguments) . ')')); }
sub source { my ($queue, $group) = split m{/}, $_[0] // ''; return ("'{${\($queue // '')}}'", defined $group ? "'{$group}'" : 'NULL'); }

sub declare { my ($worker, $declaration, $options) = @_; return call('declare', $worker, json($declaration), json($options)); }
sub report { my ($worker, $reports, $options) = @_; return call('report', $worker, json($reports), json($options)); }
sub on { my $outcome = shift; return map { { id => $_->{id}, lease => $_->{lease}, outcome => $outcome } } @_; }
sub seen { my ($worker, $columns) = @_; return sql("SELECT $columns FROM queen.pg_stat_queen_app_workers WHERE worker = '$worker'"); }

sub new_worker
{
	my $worker = sprintf('%032d', ++$workers);

	declare($worker, $_[0] // {});
	return $worker;
}

sub take
{
	my ($worker, $source, $slots, $options) = @_;

	return @{ call('take', $worker, source($source), $slots, 'NULL', json($options))->{deliveries} };
}

sub wait_statement
{
	my ($worker, $source, $slots, $reports, $options) = @_;

	return "CALL queen.worker_wait('$worker', " . join(', ', source($source), $slots // 0, json($reports), "'1 h'", json($options)) . ')';
}

sub call_wait { return decode_json(sql(wait_statement(@_))); }

sub start_wait { return start_call(wait_statement(@_)); }

# Returns when the call is asleep.
sub start_call
{
	my ($statement) = @_;
	my $wait = {};
	my $name = 'wait_' . ++$waits;

	$wait->{run} = IPC::Run::start([ 'psql', '-XAt', '-d', $node->connstr('postgres') . " application_name=$name", '-c', $statement ],
		'<', \undef, '>', \$wait->{out}, '2>', \$wait->{err}, IPC::Run::timeout($PostgreSQL::Test::Utils::timeout_default));
	wait_for_sql($node, "SELECT wait_event_type = 'Extension' FROM pg_stat_activity WHERE application_name = '$name'", 'the wait to sleep');
	return $wait;
}

sub finish_wait
{
	my ($wait) = @_;

	$wait->{run}->finish or die $wait->{err};
	return decode_json($wait->{out});
}

sub kill_wait
{
	my ($wait) = @_;

	$wait->{run}->signal('KILL');
	$wait->{run}->finish;
}

1;
