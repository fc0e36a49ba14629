-- What others add to the extension's tables by the server's own means sees what queen writes: triggers, foreign keys, checks, columns, unique
-- indexes. In a database of its own.
\set VERBOSITY terse
\set SHOW_CONTEXT never
CREATE DATABASE regress_queen_added;
\c regress_queen_added
SET client_min_messages = error;
CREATE EXTENSION queen;

-- A tool that copies a table and then follows it by a trigger, as pg_repack does: its copy is the table, whatever queen does.
CREATE SCHEMA tool;
CREATE FUNCTION tool.follow() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
	gone bigint := 1;
BEGIN
	IF TG_OP <> 'INSERT' THEN
		EXECUTE format('DELETE FROM tool.%I c WHERE c::text = $1::text', TG_TABLE_NAME) USING OLD;
		GET DIAGNOSTICS gone = ROW_COUNT;
	END IF;
	IF gone <> 1 THEN
		RAISE '% rows of % are old', gone, TG_TABLE_NAME;
	END IF;
	IF TG_OP <> 'DELETE' THEN
		EXECUTE format('INSERT INTO tool.%I SELECT ($1).*', TG_TABLE_NAME) USING NEW;
	END IF;
	RETURN NULL;
END $$;
CREATE FUNCTION tool.differences() RETURNS TABLE (tab name, n bigint) LANGUAGE plpgsql AS $$
BEGIN
	FOR tab IN SELECT relname FROM pg_class WHERE relnamespace = 'tool'::regnamespace AND relkind = 'r' ORDER BY relname LOOP
		EXECUTE format('SELECT count(*) FROM (SELECT t::text FROM queen.%I t) a (r) FULL JOIN (SELECT t::text FROM tool.%1$I t) b (r) USING (r) WHERE a IS NULL OR b IS NULL', tab) INTO n;
		IF n > 0 THEN
			RETURN NEXT;
		END IF;
	END LOOP;
END $$;
SELECT count(queen.push('log', to_jsonb(n), 'p' || n % 2)) FROM generate_series(1, 6) n;
SELECT count(queen.enqueue('work', to_jsonb(n))) FROM generate_series(1, 6) n;
DO $$
DECLARE
	tab name;
BEGIN
	FOR tab IN SELECT relname FROM pg_class WHERE relnamespace = 'queen'::regnamespace AND relkind = 'r' LOOP
		EXECUTE format('CREATE TABLE tool.%I AS TABLE queen.%1$I', tab);
		EXECUTE format('CREATE TRIGGER follow AFTER INSERT OR UPDATE OR DELETE ON queen.%I FOR EACH ROW EXECUTE FUNCTION tool.follow()', tab);
		EXECUTE format('ALTER TABLE queen.%I ENABLE ALWAYS TRIGGER follow', tab);
	END LOOP;
END $$;
SELECT count(queen.push('log', to_jsonb(n), 'p' || n % 3, dedup_key => 'k' || n)) FROM generate_series(7, 20) n;
SELECT count(queen.ack(lease)) FROM (SELECT DISTINCT lease FROM queen.pop('log', max_messages => 2)) p;
SELECT count(queen.nack(lease, dead => true)) FROM (SELECT DISTINCT lease FROM queen.pop('log', max_messages => 1)) p;
SELECT queen.subscribe('log', 'other');
SELECT count(*) FROM queen.pop('log', 'other', max_messages => 100, max_partitions => 10, auto_ack => true);
SELECT count(queen.enqueue('work', to_jsonb(n))) FROM generate_series(7, 200) n;
SELECT count(queen.complete(message_id, receipt)) FROM queen.dequeue('work', 5, '1 h');
SELECT count(queen.retry(message_id, receipt, error => 'no')) FROM queen.dequeue('work', 5, '1 h');
SELECT count(queen.schedule('log', 't' || n, '1', delay => '0')) FROM generate_series(1, 3) n;
SELECT queen.fire_timers();
SELECT count(queen.configure('work', '{"keep_finished": "1 h"}')), count(queen.declare_cron('work', 'rule', '@yearly', '1', options => '{"priority": "low"}'));
SELECT count(queen.complete(message_id, receipt, '1')) FROM queen.dequeue_any('{work}', 2, '1 h');
SELECT count(queen.postpone(message_id, receipt, '1 h')), count(queen.run_job('work', message_id, message => '0')) FROM queen.dequeue('work', 2, '1 h');
SELECT count(queen.fail(message_id, receipt, 'no')) FROM queen.dequeue('work', 2, '1 h');
SELECT queen.retry_dead('work', 'no', max_rows => 1), queen.cancel_jobs('work', 'dead');
SELECT (SELECT count(*) FROM tool.finished_jobs) AS finished, (SELECT count(*) FROM tool.job_attempts) AS attempts;
BEGIN;
SELECT count(queen.push('log', '21', 'new'));
SAVEPOINT a;
SELECT count(queen.push('log', '22', 'never'));
ROLLBACK TO a;
COMMIT;
SELECT * FROM tool.differences();
SELECT queen.retry_dead('log', before => 'infinity', out_of_order => true) > 0 AS redriven, queen.unsubscribe('log', 'other'), queen.drop_queue('work');
CALL queen.maintain();
SELECT * FROM tool.differences();
SELECT * FROM queen.verify() WHERE item <> 'table';
DROP SCHEMA tool CASCADE;

-- Dead letters: whoever wants to be told is told, at the commit, and may use queen for it.
CREATE TABLE heard (id serial, what text, dead_id bigint);
CREATE FUNCTION hear() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	INSERT INTO heard (what, dead_id) VALUES (TG_OP, coalesce(NEW.dead_id, OLD.dead_id));
	IF TG_OP = 'INSERT' THEN
		PERFORM queen.push('alerts', to_jsonb(NEW.queue));
	END IF;
	RETURN NULL;
END $$;
CREATE TRIGGER hear AFTER INSERT OR DELETE ON queen.dead_letters FOR EACH ROW EXECUTE FUNCTION hear();
SELECT count(queen.push('q', to_jsonb(n))) FROM generate_series(1, 6) n;
SELECT queen.nack(lease, dead => true) FROM queen.pop('q');
SELECT queen.configure('q', '{"max_deliveries": 1}') IS NOT NULL AS configured;
SELECT queen.nack(lease) FROM queen.pop('q');
SELECT count(*) FROM queen.pop('q');
SELECT queen.create_queue('jobs', kind => 'work', options => '{"max_delivery_attempts": 1}');
SELECT count(queen.enqueue('jobs', '1'));
SELECT queen.retry(message_id, receipt, error => 'no') FROM queen.dequeue('jobs', 1, '1 h');
SELECT count(*) FROM queen.dequeue('jobs');
SELECT what, queue FROM heard LEFT JOIN queen.dead_letters USING (dead_id) ORDER BY id;
SELECT message FROM queen.pop('alerts', max_messages => 10, auto_ack => true);
TRUNCATE heard;
SELECT queen.delete_dead('jobs', before => 'infinity'), queen.retry_dead('q', before => 'infinity', max_rows => 1, out_of_order => true);
SELECT what FROM heard ORDER BY id;
DROP TRIGGER hear ON queen.dead_letters;

-- Foreign keys onto them.
CREATE TABLE ticket (dead_id bigint REFERENCES queen.dead_letters);
CREATE TABLE note (dead_id bigint REFERENCES queen.dead_letters ON DELETE CASCADE);
CREATE TABLE link (dead_id bigint REFERENCES queen.dead_letters ON DELETE SET NULL);
SELECT count(queen.push('letters', to_jsonb(n))) FROM generate_series(1, 3) n;
SELECT queen.nack(lease, dead => true) FROM queen.pop('letters');
SELECT queen.nack(lease, dead => true) FROM queen.pop('letters');
SELECT queen.nack(lease, dead => true) FROM queen.pop('letters');
SELECT queen.delete_dead('q', before => 'infinity');
INSERT INTO ticket SELECT min(dead_id) FROM queen.dead_letters;
INSERT INTO note SELECT dead_id FROM queen.dead_letters;
INSERT INTO link SELECT dead_id FROM queen.dead_letters;
SELECT count(*) FROM queen.dead_letters;
SELECT queen.delete_dead('letters', before => 'infinity');
SELECT queen.retry_dead('letters', before => 'infinity', out_of_order => true);
-- who cleans up leaves what is referred to, and goes on
SELECT queen.configure('letters', '{"dead_retention": "1 ms"}') IS NOT NULL AS configured;
SELECT pg_sleep(0.01);
SET client_min_messages = warning;
CALL queen.maintain();
SET client_min_messages = error;
SELECT (SELECT count(*) FROM queen.dead_letters) AS letters, (SELECT count(*) FROM ticket) AS tickets, (SELECT count(*) FROM note) AS notes,
	(SELECT count(dead_id) FROM link) AS links;
DELETE FROM ticket;
SELECT queen.delete_dead('letters', before => 'infinity');
SELECT (SELECT count(*) FROM queen.dead_letters) AS letters, (SELECT count(*) FROM note) AS notes, (SELECT count(dead_id) FROM link) AS links;
DROP TABLE ticket, note, link;

-- Foreign keys onto the messages of a work queue.
CREATE TABLE claim (message_id uuid REFERENCES queen.messages);
CREATE TABLE progress (message_id uuid REFERENCES queen.messages ON DELETE CASCADE);
INSERT INTO claim SELECT queen.enqueue('referred', '1');
INSERT INTO progress TABLE claim;
SELECT message_id, receipt FROM queen.dequeue('referred', 1, '1 h') \gset
SELECT queen.complete(:'message_id', :'receipt');
DELETE FROM claim;
SELECT queen.complete(:'message_id', :'receipt');
SELECT count(*) FROM progress;
DROP TABLE claim, progress;

-- Columns are filled, and stay as they are when queen updates a row; checks are checked. A dump has the columns, and a new database has not.
ALTER TABLE queen.log_segments ADD COLUMN audited boolean;
ALTER TABLE queen.queues ADD COLUMN owner text DEFAULT 'nobody', ADD COLUMN twice text GENERATED ALWAYS AS (owner || owner) STORED;
ALTER TABLE queen.queues ADD CONSTRAINT short CHECK (length(name) < 10);
SELECT queen.create_queue('mine');
UPDATE queen.queues SET owner = 'me' WHERE name = 'mine';
SELECT queen.configure('mine', '{"max_deliveries": 3}') IS NOT NULL AS configured;
SELECT queen.create_queue('a long name');
SELECT name, owner, twice FROM queen.queues WHERE name IN ('q', 'mine') ORDER BY name;
SELECT item, state, detail, hint FROM queen.status() WHERE item = 'tables';
SELECT * FROM queen.verify() ORDER BY object;
ALTER TABLE queen.log_segments DROP COLUMN audited;
ALTER TABLE queen.queues DROP COLUMN twice, DROP COLUMN owner;
SELECT count(*) FROM queen.status() WHERE item = 'tables';

-- What a trigger may not do: keep queen from writing, or want transition tables.
CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
CREATE TRIGGER nothing BEFORE INSERT ON queen.log_segments FOR EACH ROW EXECUTE FUNCTION nothing();
SELECT count(queen.push('q', '1'));
DROP TRIGGER nothing ON queen.log_segments;
CREATE TRIGGER nothing AFTER INSERT ON queen.log_segments REFERENCING NEW TABLE AS added FOR EACH STATEMENT EXECUTE FUNCTION nothing();
SELECT count(queen.push('q', '1'));
DROP TRIGGER nothing ON queen.log_segments;

-- A BEFORE trigger may see rows that its own transaction has written. One that fails in the clean-up ends the call, and nothing else.
CREATE FUNCTION same() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN CASE TG_OP WHEN 'DELETE' THEN OLD ELSE NEW END; END $$;
CREATE TRIGGER same BEFORE INSERT OR UPDATE OR DELETE ON queen.log_cursors FOR EACH ROW EXECUTE FUNCTION same();
SELECT count(queen.push('own', to_jsonb(n))) FROM generate_series(1, 3) n;
BEGIN;
SELECT queen.ack(lease) FROM queen.pop('own', 'g');
SELECT queen.ack(lease) FROM queen.pop('own', 'g');
SELECT queen.unsubscribe('own', 'g');
COMMIT;
DROP TRIGGER same ON queen.log_cursors;
CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'not this one'; END $$;
CREATE TRIGGER fail BEFORE DELETE ON queen.dead_letters FOR EACH ROW EXECUTE FUNCTION fail();
SELECT queen.subscribe('letters', 'h');
SELECT queen.nack(lease, dead => true) FROM queen.pop('letters', 'h');
SELECT queen.nack(lease, dead => true) FROM queen.pop('own', 'h');
SELECT queen.configure('own', '{"dead_retention": "1 ms"}') IS NOT NULL AS configured;
SELECT pg_sleep(0.01);
CALL queen.maintain();
SELECT count(*) FROM queen.pop('own', 'h');
DROP TRIGGER fail ON queen.dead_letters;

-- NOT NULL on a column of queen's and the constraints of a domain hold. A rule fails the writes that it is for.
SELECT count(queen.enqueue('strict', '1', headers => '{}'));
DELETE FROM queen.messages WHERE headers IS NULL;
ALTER TABLE queen.messages ALTER headers SET NOT NULL;
SELECT count(queen.enqueue('strict', '2'));
SELECT count(queen.enqueue('strict', '2', headers => '{"a": 1}'));
ALTER TABLE queen.messages ALTER headers DROP NOT NULL;
DELETE FROM queen.messages;
CREATE DOMAIN required AS int NOT NULL;
ALTER TABLE queen.messages ADD COLUMN n required;
SELECT count(queen.enqueue('strict', '3'));
ALTER TABLE queen.messages DROP COLUMN n;
CREATE RULE tell AS ON UPDATE TO queen.messages DO ALSO NOTIFY changed;
SELECT count(queen.enqueue('strict', '4'));
SELECT message FROM queen.dequeue('strict');
ALTER TABLE queen.messages DISABLE RULE tell;
SELECT message_id, receipt FROM queen.dequeue('strict', 1, '1 h') \gset
CREATE OR REPLACE RULE tell AS ON DELETE TO queen.messages DO ALSO NOTIFY changed;
ALTER TABLE queen.messages ENABLE RULE tell;
SELECT queen.complete(:'message_id', :'receipt');
CREATE OR REPLACE RULE tell AS ON INSERT TO queen.messages DO ALSO NOTIFY changed;
SELECT queen.complete(:'message_id', :'receipt');
SELECT count(queen.enqueue('strict', '5'));
DROP RULE tell ON queen.messages;

-- A unique index that is not queen's makes an error, not a row that exists.
CREATE UNIQUE INDEX one_zz ON queen.log_partitions (name) WHERE name = 'zz';
SELECT count(queen.push('q', '1', 'zz'));
SELECT count(queen.push('mine', '1', 'zz'));
SELECT count(queen.push('q', '2', 'zz'));
DROP INDEX queen.one_zz;

-- A renamed schema is named in the error. ALTER SCHEMA can do this where queen is not preloaded.
UPDATE pg_namespace SET nspname = 'mq' WHERE nspname = 'queen';
\set VERBOSITY default
SELECT mq.push('q', '1');
\set VERBOSITY terse
ALTER SCHEMA mq RENAME TO queen;
-- So is a renamed table.
ALTER TABLE queen.dead_letters RENAME TO letters;
\set VERBOSITY default
SELECT queen.push('q', '1');
\set VERBOSITY terse
ALTER TABLE queen.letters RENAME TO dead_letters;
SELECT count(queen.push('q', '1'));

\c postgres
DROP DATABASE regress_queen_added;
