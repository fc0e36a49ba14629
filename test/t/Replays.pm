# Replays.pm: logs with dead letters and their copies, for the tests of replays. Events are numbers.
package Replays;

use strict;
use warnings;

use Exporter 'import';

our @EXPORT = qw(use_database sql warnings_of sales drain letters);

my ($node, $database);

sub use_database
{
	($node, $database) = @_;
	sql(q{
		CREATE FUNCTION send(queue text, events integer[], part text DEFAULT 'ann') RETURNS void LANGUAGE sql
			AS 'SELECT count(queen.push(queue, to_jsonb(n), partition => part)) FROM unnest(events) n';
		-- buries the events that are listed as failing; a pop may only pass over copies
		CREATE FUNCTION drain(queue text, of_group text, failing integer[], most integer) RETURNS text LANGUAGE plpgsql AS $$
		DECLARE
			got integer[] := '{}';
			m queen.message;
		BEGIN
			PERFORM queen.subscribe(queue, of_group);
			WHILE cardinality(got) < most LOOP
				SELECT * INTO m FROM queen.pop(queue, of_group);
				EXIT WHEN NOT FOUND;
				got := got || m.message::integer;
				IF m.message::integer = ANY (failing) THEN
					PERFORM queen.nack(m.lease, dead => true, error => 'bug of ' || of_group);
				ELSE
					PERFORM queen.ack(m.lease);
				END IF;
			END LOOP;
			RETURN array_to_string(got, ' ');
		END $$});
}

sub sql { return $node->safe_psql($database, "SET client_min_messages = error; $_[0]") }

sub warnings_of
{
	my (undef, undef, $said) = $node->psql($database, $_[0]);

	return $said =~ s/^psql:<stdin>:\d+: //mgr;
}

# The events that the group gets, one at a time. Options: group, failing, most.
sub drain
{
	my ($queue, %with) = (shift, group => 'g', failing => '', most => 1000, @_);

	return sql("SELECT drain('$queue', '$with{group}', '{$with{failing}}', $with{most})");
}

# A queue with the events 1, 100 and 2, of which 100 has died in group g.
sub sales
{
	my ($queue) = @_;

	sql("SELECT send('$queue', '{$_}')") for '1', '100', '2';
	drain($queue, failing => 100);
}

sub letters { return sql("SELECT string_agg(consumer_group || ':' || message, ' ' ORDER BY dead_id) FROM queen.search_dead('$_[0]')") }

1;
