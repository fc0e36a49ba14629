-- lastval() is the caller's: what queen draws from its sequences does not change it.
\getenv inputdir PG_ABS_SRCDIR
\set topic lastval
\set helpers :inputdir /sql/helpers.inc
\ir :helpers

CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY (START 4711), note text);

-- Draw from every sequence of the extension.
CREATE FUNCTION draw(n bigint) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	PERFORM queen.create_queue('lastval' || n), queen.subscribe('lastval' || n, 'g'), queen.enqueue('lastval work', '1');
	PERFORM queen.push('lastval', to_jsonb(n), 'p' || n);
	PERFORM take('lastval dead');
	PERFORM queen.nack(lease(), dead => true);
	PERFORM queen.drop_queue('lastval' || n);
	RETURN 'drawn';
END
$$;
CREATE FUNCTION outbox() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM draw(NEW.id); RETURN NULL; END $$;
CREATE TRIGGER outbox AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION outbox();

-- a session that has drawn from no sequence
SELECT count(queen.push('lastval dead', '1', 'p' || i)) FROM generate_series(1, 9) i;
SELECT draw(1);
SELECT attempt('SELECT lastval()') AS lastval;

-- … from one of its own, with a push in the statement, in the transaction, and at its commit
INSERT INTO orders (note) VALUES ('a');
SELECT lastval();
BEGIN;
INSERT INTO orders (note) VALUES ('b');
SELECT draw(2), queen.push('lastval', '2', 'new at the commit') IS NOT NULL AS pushed;
SELECT lastval();
COMMIT;
SELECT lastval();

-- all of them were drawn from
SELECT count(*) AS sequences, count(last_value) AS drawn_from FROM pg_sequences WHERE schemaname = 'queen';

-- nextval() and queen draw side by side, ever more
SELECT nextval('queen.message_orders') AS mine \gset
SELECT queen.enqueue('lastval work', '1') IS NOT NULL AS enqueued;
SELECT max(enqueue_order) AS theirs FROM queen.messages \gset
SELECT :theirs = :mine + 65536 AS theirs_is_next, nextval('queen.message_orders') = :mine + 2 * 65536 AS mine_is_next;
SELECT count(queen.enqueue('lastval work', to_jsonb(i))) FROM generate_series(1, 100) i;
DO $$ BEGIN FOR i IN 1..100 LOOP PERFORM queen.enqueue('lastval work', to_jsonb(i)); END LOOP; END $$;
SELECT count(*), count(DISTINCT enqueue_order), bool_and(ascending) FROM (SELECT enqueue_order, enqueue_order > lag(enqueue_order, 1, 0::bigint) OVER (ORDER BY message_id) AS ascending
	FROM queen.messages JOIN queen.queues USING (log_id) WHERE name = 'lastval work') m;

-- the end of a sequence
BEGIN;
SELECT last_value AS last FROM queen.dropped_ids \gset
ALTER SEQUENCE queen.dropped_ids MAXVALUE :last;
SELECT regexp_replace(a, '\(\d+\)', '(last)') FROM attempt($$ SELECT queen.drop_queue('lastval') $$) a;
ROLLBACK;
SELECT queen.drop_queue('lastval');

SELECT count(*) FROM queen.dequeue('lastval work', 1000, '1 h') d WHERE queen.complete(d.message_id, d.receipt);
