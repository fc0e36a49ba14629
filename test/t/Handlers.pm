# Handlers.pm: a server with handlers. act() notes its message in "effects", after running its field "do", and waiting at its "gate".
package Handlers;

use strict;
use warnings;

use Exporter 'import';
use Queen;

our @EXPORT = qw(handlers_node sql sql_as error_as await new_role declare send_to effects await_effects dead handler_is close_gate open_gate at_gate);

my ($node, $gate);

sub sql_as { return $node->safe_psql('postgres', $_[1], extra_params => [ '-U', $_[0] ], timeout => $PostgreSQL::Test::Utils::timeout_default); }
sub sql { return $node->safe_psql('postgres', $_[0], timeout => $PostgreSQL::Test::Utils::timeout_default); }
sub error_as { return ($node->psql('postgres', $_[1], extra_params => [ '-U', $_[0], '-v', 'VERBOSITY=verbose' ], timeout => $PostgreSQL::Test::Utils::timeout_default))[2]; }
sub await { return wait_for_sql($node, "SELECT $_[0]", $_[0]); }

sub new_role
{
	my ($role) = @_;

	sql("CREATE ROLE $role LOGIN; SELECT queen.grant_admin('$role'), queen.grant_handlers('$role')");
}

sub handlers_node
{
	$node = new_node(@_);
	new_role('app');
	sql(q{
		CREATE TABLE effects (id bigint GENERATED ALWAYS AS IDENTITY, queue text, n text, seen text);
		GRANT ALL ON effects TO PUBLIC; GRANT CREATE ON SCHEMA public TO PUBLIC;
		CREATE FUNCTION act(m jsonb) RETURNS text LANGUAGE plpgsql AS $$
		DECLARE seen text;
		BEGIN
			IF m ? 'see' THEN EXECUTE 'SELECT ' || (m ->> 'see') INTO seen; END IF;
			INSERT INTO effects (queue, n, seen) VALUES (m ->> 'queue', m ->> 'n', seen);
			IF m ? 'gate' THEN PERFORM pg_advisory_xact_lock_shared(1); END IF;
			IF m ? 'do' THEN EXECUTE m ->> 'do'; END IF;
			RETURN seen;
		END $$;
		CREATE FUNCTION act(ms jsonb[]) RETURNS bigint LANGUAGE sql AS 'SELECT count(act(m)) FROM unnest(ms) m'});
	return $node;
}

# Names that begin with "log" are logs. Messages have two attempts, without a delay. Options: role, function, handler and queue.
sub declare
{
	my ($queue, %options) = @_;
	my ($kind, $attempts) = $queue =~ /^log/ ? qw(log max_deliveries) : qw(work max_delivery_attempts);

	sql_as($options{role} // 'app', sprintf(q{SELECT queen.declare_queue('%1$s', '%2$s', '{"retry_delay": 0, "%3$s": 2}'::jsonb || '{%4$s}');
		SELECT queen.declare_handler('%1$s', '%5$s', options => '{%6$s}')},
		$queue, $kind, $attempts, $options{queue} // '', $options{function} // 'act(jsonb)', $options{handler} // ''));
}

# In one transaction. Each message is a number, and perhaps further fields after a comma.
sub send_to
{
	my $queue = shift;
	my $call = $queue =~ /^log/ ? 'push' : 'enqueue';

	return sql(join('', 'BEGIN;', (map { qq{SELECT queen.$call('$queue', \$m\${"queue": "$queue", "n": $_}\$m\$);} } @_), 'COMMIT'));
}

sub effects { return sql("SELECT string_agg(concat_ws('=', n, seen), ' ' ORDER BY id) FROM effects WHERE queue = '$_[0]'"); }

sub await_effects
{
	my ($queue, $count) = @_;

	await("count(*) >= $count FROM effects WHERE queue = '$queue'");
	return effects($queue);
}

# Waits for one. An expired last attempt is buried by the next take.
sub dead
{
	my ($queue) = @_;

	await("count(*) > 0 FROM queen.search_dead('$queue')");
	return sql("SELECT message ->> 'n', attempts, error FROM queen.search_dead('$queue')");
}

sub handler_is { return await("bool_and($_[1]) FROM queen.pg_stat_queen_handlers WHERE queue = '$_[0]'"); }

sub close_gate
{
	$gate = background($node);
	$gate->query_safe('SELECT pg_advisory_lock(1)');
}

sub open_gate { $gate->{run}->kill_kill; }

# Returns the pid of one of them.
sub at_gate
{
	my $waiting = q{FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 1 AND NOT granted};

	await('count(*) = ' . ($_[0] // 1) . " $waiting");
	return sql("SELECT min(pid) $waiting");
}

1;
