# A key that runs one job at a time keeps its order while jobs return to their places and other consumers are looking.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Queen;
use Test::More;

my $node = new_node('key_order');

$node->safe_psql('postgres', q{
	CREATE TABLE effects (id bigserial, n integer);
	CREATE TABLE returned (n integer PRIMARY KEY);
	SELECT queen.create_queue('q', 'work', '{"max_in_flight_per_key": 1, "visibility_timeout": "1 hour"}');
	SELECT count(queen.enqueue('q', to_jsonb(n), key => 'k')) FROM generate_series(1, 5000) n;

	-- Each job's first delivery is given back.
	CREATE PROCEDURE work() LANGUAGE plpgsql AS $$
	DECLARE
		job record;
	BEGIN
		WHILE (SELECT last_value < 5000 FROM effects_id_seq) LOOP
			FOR job IN SELECT * FROM queen.dequeue('q') LOOP
				INSERT INTO returned VALUES (job.message::integer) ON CONFLICT DO NOTHING;
				IF FOUND THEN
					PERFORM queen.requeue(job.message_id, job.receipt);
				ELSE
					INSERT INTO effects (n) VALUES (job.message::integer);
					PERFORM queen.complete(job.message_id, job.receipt);
				END IF;
			END LOOP;
			COMMIT;
		END LOOP;
	END $$});
finish_load(load($node, '-c 3 -t 1', work => 'CALL work();'), 'three consumers take turns with one key');
is($node->safe_psql('postgres', 'SELECT count(*), count(*) FILTER (WHERE n <> id) FROM effects'),
	'5000|0', 'no job overtakes one that was given back');

done_testing();
