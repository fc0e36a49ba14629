-- What the tests of Django's and Rails' migrations share: writes to the table catalog_product, and three SQL handlers that copy it.
-- The table begins with the columns id, title and price. Its migrations rename title to name.
CREATE SCHEMA copies;
CREATE TABLE copies.source AS SELECT 'catalog_product'::regclass AS relation;

CREATE TABLE copies.whole (id bigint PRIMARY KEY, content jsonb);
CREATE TABLE copies.old (id bigint PRIMARY KEY, title text NOT NULL);
CREATE TABLE copies.new (id bigint PRIMARY KEY, name text);

DO $do$
DECLARE copy text; content text;
BEGIN
	PERFORM queen.declare_capture('catalog_product', 'products', '{"partitions": 4}');
	FOR copy, content IN VALUES
		('whole', $$key, event -> 'after'$$),
		('old', '* FROM queen.event_row(NULL::copies.old, event)'),
		('new', '* FROM queen.event_row(NULL::copies.new, event)')
	LOOP
		EXECUTE format($f$
			CREATE FUNCTION copies.keep_%1$s(events jsonb[]) RETURNS void LANGUAGE plpgsql AS $$
			DECLARE event jsonb; key bigint;
			BEGIN
				FOREACH event IN ARRAY events LOOP
					key := coalesce(event #>> '{after,id}', event #>> '{before,id}');
					DELETE FROM copies.%1$s WHERE id = key OR event ->> 'op' = 'e';
					CONTINUE WHEN event ->> 'op' IN ('d', 'e');
					INSERT INTO copies.%1$s SELECT %2$s;
				END LOOP;
			END $$ $f$, copy, content);
		PERFORM queen.declare_handler('products', format('copies.keep_%s(jsonb[])', copy)::regprocedure, copy);
	END LOOP;
END $do$;
INSERT INTO catalog_product (id, title, price) SELECT n, 'product ' || n, n FROM generate_series(1, 200) n;

-- One write, with the present names. It leaves odd ids alone, so only the capture can bring those rows up to date.
CREATE SEQUENCE copies.writes;
CREATE FUNCTION copies.write() RETURNS void LANGUAGE plpgsql AS $$
DECLARE relation regclass := (TABLE copies.source); n int := nextval('copies.writes');
BEGIN
	EXECUTE format('LOCK %s IN ROW EXCLUSIVE MODE', relation);
	EXECUTE format(
		CASE WHEN n % 4 = 0 THEN 'DELETE FROM %s WHERE id = $1'
		ELSE 'INSERT INTO %s (id, %2$I, price) VALUES ($1, $2, $2) ON CONFLICT (id) DO UPDATE SET %2$I = $2, price = $2' END,
		relation, (SELECT attname FROM pg_attribute WHERE attrelid = relation AND attnum = 2))
	USING 2 + 2 * (n * 7 % 99), n;
EXCEPTION WHEN undefined_table THEN
	-- The table was renamed while this call waited for it.
END $$;

CREATE FUNCTION copies.have_caught_up() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	IF EXISTS (SELECT FROM queen.list_captures() WHERE problem ~ 'being sent again') THEN
		RETURN false;
	END IF;
	RETURN (SELECT sum(lag) = 0 FROM unnest('{whole,old,new}'::text[]) copy, queen.lag('products', copy));
END $$;

-- The names of the copies that differ from the table, and the capture's problem. The whole copy may have the former name too.
CREATE FUNCTION copies.faults(OUT faults text) LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE format($q$
		SELECT concat_ws(' ',
			min('whole') FILTER (WHERE (to_jsonb(t) - 'title')::text IS DISTINCT FROM (content - 'title')::text),
			min('old') FILTER (WHERE coalesce(to_jsonb(t) ->> 'name', to_jsonb(t) ->> 'title') IS DISTINCT FROM o.title),
			min('new') FILTER (WHERE to_jsonb(t) ->> 'name' IS DISTINCT FROM n.name),
			(SELECT problem FROM queen.list_captures()))
		FROM %s t FULL JOIN copies.whole USING (id) FULL JOIN copies.old o USING (id) FULL JOIN copies.new n USING (id)$q$,
		(TABLE copies.source)) INTO faults;
END $$;
