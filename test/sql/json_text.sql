-- JSON that is stored as text: push_many refuses exactly what jsonb refuses, and pop makes the same jsonb of the rest.
\getenv inputdir PG_ABS_SRCDIR
\set topic json_text
\set helpers :inputdir /sql/helpers.inc
\ir :helpers

CREATE FUNCTION verdict(statement text, json_text text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE statement USING json_text;
	RETURN 'ok';
EXCEPTION WHEN OTHERS THEN
	RETURN SQLSTATE;
END
$$;
CREATE FUNCTION pick(VARIADIC choices text[]) RETURNS text RETURN choices[1 + floor(random() * cardinality(choices))];

-- Mostly valid, and often at a limit.
CREATE FUNCTION some_value(depth integer) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	RETURN pick('', '', '', ' ', E'\n\t') || CASE floor(random() * CASE WHEN depth > 0 THEN 8 ELSE 5 END)
		WHEN 0 THEN pick('true', 'false', 'null', '[]', '{}', '""')
		WHEN 1 THEN pick('', '-') || pick('0', '1', '12345', '98765432109876543210') || pick('', '', '.0', '.12345')
		WHEN 2 THEN pick('0', '1', '-1', '10', '0.1', '1.5') || pick('e', 'E') || pick('', '+', '-')
			|| pick('0', '9', '308', '999', '0001', '1000', '16382', '16383', '16384', '131071', '131072', '1073741823', '99999999999999999999')
		WHEN 3 THEN some_string()
		WHEN 4 THEN some_string()
		WHEN 5 THEN '[' || some_value(depth - 1) || ',' || some_value(depth - 1) || ']'
		WHEN 6 THEN '{' || some_string() || ':' || some_value(depth - 1) || '}'
		ELSE '{"a":' || some_value(depth - 1) || ',' || pick('"a"', '"b"') || ':' || some_value(depth - 1) || '}'
	END || pick('', '', '', ' ');
END
$$;
CREATE FUNCTION some_string() RETURNS text RETURN '"' || pick('', 'a', '1e999999', '\\', '\\u0000', '\"', '\n\/') || CASE WHEN random() < 0.3
	THEN pick('\u0041', '\u00e9', '\u20AC', '\ud83d\ude00', '\uffff', '\u0001', '\u0000', '\ud83d', '\ude00', '\ude00\ud83d', '\ud83d\ud83d\ude00', '\u12', '\x')
	ELSE '' END || pick('', 'z', '\t') || '"';
CREATE FUNCTION damaged(t text) RETURNS text
RETURN overlay(t PLACING pick('', ',', ':', '"', '\', '[', ']', '{', '}', '0', '-', '.', 'e', 'u', ' ', E'\t', E'\x01', E'\f')
	FROM 1 + floor(random() * length(t))::integer FOR floor(random() * 2)::integer);

SELECT setseed(0.34);
CREATE TABLE cases (n integer GENERATED ALWAYS AS IDENTITY, t text, cast_says text, push_says text);
INSERT INTO cases (t) SELECT CASE WHEN random() < 0.3 THEN damaged(some_value(3)) ELSE some_value(3) END FROM generate_series(1, 4000);
INSERT INTO cases (t) SELECT unnest(ARRAY['', ' ', 'NaN', 'Infinity', '01', '1.', '.5', '+1', '1 2', 'nul', 'TRUE', '''a''']);
-- long numbers, alone and in each kind of container
INSERT INTO cases (t) SELECT format(frame, number)
FROM unnest('{%s, " %s ", [%s], "[0, %s]", "{\"a\": %s}"}'::text[]) frame, unnest('{999, 1001, 15385, 16383, 16384, 131072, 131073}'::integer[]) digits,
	unnest(ARRAY[repeat('9', digits), '0.' || repeat('1', digits), '0.' || repeat('1', digits) || 'e-999']) number;
-- nesting, up to far beyond the stack
INSERT INTO cases (t) SELECT repeat(opens, depth) || inmost || repeat(closes, depth)
FROM (VALUES ('[', '', ']'), ('[', '1', ']'), ('{"a":', '1', '}')) v (opens, inmost, closes), unnest('{99, 100, 101, 102, 1000, 100000}'::integer[]) depth;

UPDATE cases SET cast_says = verdict('SELECT $1::jsonb', t);
UPDATE cases SET push_says = verdict(format($$SELECT queen.push_many('json text', ARRAY[$1], headers => '{"{\"n\": %s}"}')$$, n), t);
SELECT left(t, 100), cast_says, push_says FROM cases WHERE cast_says <> push_says;
SELECT DISTINCT cast_says FROM cases ORDER BY 1;

-- Each name that is delivered as text is in the jsonb, too.
CREATE FUNCTION names(t text) RETURNS integer RETURN regexp_count(regexp_replace(t, '"([^"\\]|\\.)*"', '', 'g'), ':');
SELECT count(*) > 1000 AS many, count(*) FILTER (WHERE names(m::text) <> names(m::jsonb::text)) AS with_more_names
FROM queen.pop_many('json text', 'as text', 10000, auto_ack => true), unnest(messages) m WHERE length(m::text) < 1000;

-- A consumer with the smallest stack gets them all.
SELECT queen.subscribe('json text', 'default');
SET max_stack_depth = '100kB';
CREATE TABLE popped AS SELECT (headers ->> 'n')::integer AS n, message FROM queen.pop('json text', max_messages => 10000, auto_ack => true);
RESET max_stack_depth;
SELECT left(c.t, 100) FROM (SELECT * FROM cases WHERE cast_says = 'ok') c FULL JOIN popped p USING (n)
WHERE p.message::text IS DISTINCT FROM c.t::jsonb::text;

-- An ordinary text is stored as it came, not as jsonb.
SELECT count(queen.push_many('json text', ARRAY['{"b":1, "a":1e3, "c":"\u0041\\u00e9"} '], partition => 'as it came'));
SELECT unnest(messages) FROM queen.pop_many('json text', partition => 'as it came', auto_ack => true);

-- A text holds no value that its jsonb lacks, which a search or an erasure would miss. Names repeat only within an object.
SELECT count(queen.push_many('json text', ARRAY[t], headers => ARRAY[t], partition => 'names')) FROM unnest(ARRAY[
	'{"a":"hidden","a":1}', E'{"a" :\n"hidden","ba":0,"a":1}', '{"":"hidden","x":0, "":1}', '{"a":{"b":"hidden"},"c":{"d":0},"a":1}',
	'{"a":[{"b":0},{"b":"hidden","b":1}]}', '{"a":"hidden","\u0061":1}', '{"a\/b":"hidden","a/b":1}', '{"\"a":"hidden","\"a":1}', '{"a\\":"hidden","a\\":1}',
	'{"a":{"a":{"a":0},"b":0},"b":[{"b":0},{"b":0}]}', '{"aid":0,"id":"\"id\":","bid":0,"":0}', '{"\u0061":0,"b\/":0,"":0}']) t;
SELECT message, header
FROM queen.pop_many('json text', partition => 'names', auto_ack => true), unnest(messages, headers) u (message, header);
SELECT count(queen.push_many('json text', ARRAY[t], partition => 'many names'))
FROM unnest('{510, 511, 512, 5000}'::integer[]) width,
	LATERAL (SELECT '{"a":"hidden",' || string_agg(format('"n%s":0,', n), '') || '"a":1}' FROM generate_series(1, width) n) o (t);
SELECT cardinality(messages), messages::text ~ 'hidden' AS hidden FROM queen.pop_many('json text', partition => 'many names', auto_ack => true);

SELECT queen.drop_queue('json text');
