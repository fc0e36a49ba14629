# Capture.pm: a server for the tests of captures, and what they ask of a queue's events.
package Capture;

use strict;
use warnings;

use Exporter 'import';
use Queen;
use Test::More;

our @EXPORT = qw(capture_node sql error_of fails events is_complete settle problem problems);

my $node;

sub capture_node
{
	$node = new_node('capture', @_);
	sql(q{
		CREATE TABLE seen (n bigserial, queue text, partition text, event jsonb);
		GRANT SELECT ON seen TO PUBLIC;

		-- Returns the events since the last call, and keeps them.
		CREATE FUNCTION fetch_events(q text) RETURNS SETOF seen LANGUAGE plpgsql AS $$
		BEGIN
			PERFORM queen.subscribe(q, 'test');
			LOOP
				RETURN QUERY INSERT INTO seen (queue, partition, event)
					SELECT q, partition, message FROM queen.pop(q, 'test', 10000, max_partitions => 64, auto_ack => true) RETURNING *;
				EXIT WHEN NOT FOUND;
			END LOOP;
		END $$;

		CREATE FUNCTION key_of(event jsonb, key text[]) RETURNS jsonb
			RETURN (SELECT jsonb_agg(coalesce(nullif(event -> 'after', 'null'), event -> 'before') -> k) FROM unnest(key) k);

		-- How many keys have a last event that is not their row, or events in several partitions?
		CREATE FUNCTION wrong_keys(t regclass, q text, key text[], OUT wrong bigint) LANGUAGE plpgsql AS $$
		BEGIN
			PERFORM fetch_events(q);
			EXECUTE format($q$
				WITH last AS (
					SELECT key_of(event, $2) AS key, (array_agg(nullif(event -> 'after', 'null') ORDER BY n DESC))[1] AS content,
						count(DISTINCT partition) AS partitions
					FROM seen WHERE queue = $1 AND n > (SELECT coalesce(max(n), 0) FROM seen WHERE queue = $1 AND event ->> 'op' = 'e') GROUP BY 1)
				SELECT count(*) FROM last FULL JOIN (SELECT to_jsonb(t) AS content, key_of(jsonb_build_object('after', t), $2) AS key FROM %s t) t USING (key)
				WHERE last.content IS DISTINCT FROM t.content OR partitions > 1$q$, t) INTO wrong USING q, key;
		END $$});
	return $node;
}

sub sql { return $node->safe_psql('postgres', $_[0]); }

# All that a script prints on stderr.
sub error_of { return ($node->psql('postgres', "\\set VERBOSITY verbose\n$_[0]"))[2]; }

sub fails
{
	my ($script, $sqlstate, $message, $name) = @_;

	local $Test::Builder::Level = $Test::Builder::Level + 1;
	return like(error_of($script), qr/ERROR:  $sqlstate: .*$message/s, $name // $script);
}

# The new events as "op:id" or with another expression, in the order of their partition.
sub events
{
	my ($queue, $shown) = @_;

	$shown //= q{concat(event ->> 'op', ':', key_of(event, '{id}') ->> 0)};
	return sql("SELECT string_agg(($shown)::text, ' ' ORDER BY n) FROM fetch_events('$queue')");
}

sub problem { return sql("SELECT problem FROM queen.list_captures() WHERE queue = '$_[0]'"); }

# The codes and severities of a queue's problems with captures, or another expression.
sub problems
{
	my ($queue, $shown) = @_;

	$shown //= q{concat_ws(':', code, severity, consumer_group)};
	return sql("SELECT string_agg($shown, ' ' ORDER BY code, consumer_group) FROM queen.list_problems('$queue') WHERE code ~ '^capture'");
}

# Consumes until no rows are being sent again. Returns the operations that came, as "op:count".
sub settle
{
	my ($queue) = @_;
	my $first = sql('SELECT coalesce(max(n), 0) FROM seen');

	wait_until(sub { events($queue); problem($queue) !~ /being sent/ }, "the rows of $queue");
	events($queue);
	return sql("SELECT string_agg(op || ':' || count, ' ' ORDER BY op) FROM
		(SELECT event ->> 'op' AS op, count(*) FROM seen WHERE queue = '$queue' AND n > $first GROUP BY 1) s");
}

# A copy that applies all events so far equals the table. The queue has the table's name.
sub is_complete
{
	my ($table, $name, $key) = @_;

	local $Test::Builder::Level = $Test::Builder::Level + 1;
	return is(sql("SELECT wrong_keys('$table', '$table', '{" . ($key // 'id') . "}')"), 0, $name);
}

1;
