-- queen.pop_many: the shape of its rows, and where a lease ends early. All else is queen.pop's.
\getenv inputdir PG_ABS_SRCDIR
\set topic pop_many
\set helpers :inputdir /sql/helpers.inc
\ir :helpers

-- The same messages as queen.peek shows, whatever mixture of JSON, bytes and headers they are.
SELECT count(queen.push('lots', '{"b": "\"\\\n", "a": [1.50, null]}')), count(queen.push_bytes('lots', '\x00ff', headers => '{"h": 1}')),
	count(queen.push('lots', 'null')), count(queen.push_bytes('lots', ''));
SELECT count(queen.push('lots', '"later"', headers => '{}'));
CREATE TABLE got AS SELECT * FROM queen.pop_many('lots', lease_time => '1 h');
SELECT queue, partition, first_offset, last_offset, attempt, consumer_group, lease_until > now() AS leased FROM got;
SELECT m.* FROM got, unnest(messages, payloads, headers) m (message, payload, headers);
SELECT message_ids = array_agg(p.message_id ORDER BY p.msg_offset) AS ids, first_enqueued_at = min(p.enqueued_at) AS first,
	last_enqueued_at = max(p.enqueued_at) AS last, first_enqueued_at < last_enqueued_at AS differ
FROM got, queen.peek('lots') p GROUP BY message_ids, first_enqueued_at, last_enqueued_at;
SELECT count(*) FROM queen.pop_many('lots');
SELECT count(*) FROM queen.pop('lots');
SELECT count(*) FROM queen.pop_many('many unknown');

-- Arrays of nulls are null. The next call acknowledges.
SELECT count(queen.push_bytes('lots', int4send(i))) FROM generate_series(1, 2) i;
SELECT count(queen.push('lots', to_jsonb(i))) FROM generate_series(1, 2) i;
SELECT lease FROM got \gset
SELECT lease, format('%s %L %L %L', first_offset, messages, payloads, headers) AS shown FROM queen.pop_many('lots', max_messages => 2, ack => ARRAY[:'lease'::uuid]) \gset
\echo :shown
SELECT first_offset, messages, payloads, headers, lease, lease_until FROM queen.pop_many('lots', auto_ack => true, ack => ARRAY[:'lease'::uuid]);
SELECT count(*) FROM queen.pop_many('lots');

-- JSON text comes back as it is, beside jsonb.
SELECT cardinality(queen.push_many('many text', ARRAY['{"b":1e2,  "a":1}', '[]'])), count(queen.push('many text', '{"b":1e2,  "a":1}'));
SELECT unnest(messages) FROM queen.pop_many('many text');

-- Nulls in every position of the bitmap, values of every alignment, and several segments.
SELECT count(CASE WHEN i % 3 = 0 THEN queen.push_bytes('many mixed', repeat('x', i % 301)::bytea)
	ELSE queen.push('many mixed', to_jsonb(repeat('y', i % 303)), headers => CASE WHEN i % 7 = 0 THEN jsonb_build_object('i', i) END) END)
FROM generate_series(1, 2500) i;
SELECT count(queen.subscribe('many mixed', g)) FROM unnest('{default, by default}'::text[]) g;
SELECT cardinality(message_ids) FROM queen.pop_many('many mixed', 'by default', auto_ack => true);
SELECT count(*), count(*) FILTER (WHERE (m.id, m.message::jsonb, m.payload, m.headers::jsonb) IS DISTINCT FROM (p.message_id, p.message, p.payload, p.headers)) AS wrong
FROM queen.pop_many('many mixed', max_messages => 100000) b,
	unnest(b.message_ids, b.messages, b.payloads, b.headers) WITH ORDINALITY m (id, message, payload, headers, i),
	queen.peek('many mixed', max_messages => 100000) p
WHERE p.msg_offset = b.first_offset + m.i - 1;

-- Each partition has its own lease, and max_messages counts them all.
SELECT count(queen.push('many wide', to_jsonb(i), p)) FROM generate_series(1, 3) i, unnest('{a,b,c}'::text[]) p;
SELECT count(DISTINCT lease) AS leases, count(DISTINCT partition) AS partitions, string_agg(messages::text, ' ' ORDER BY messages::text COLLATE "C")
FROM queen.pop_many('many wide', max_messages => 7, max_partitions => 10);

-- A nack names its message by the offset. That message then comes alone.
SELECT queen.push_batch('many nack', '[0, 1, 2, 3]') IS NOT NULL;
SELECT queen.nack(lease, first_offset + 1, delay => '0') FROM queen.pop_many('many nack');
SELECT first_offset, messages, attempt, queen.ack(lease) FROM queen.pop_many('many nack');
SELECT first_offset, messages, attempt, queen.ack(lease) FROM queen.pop_many('many nack');

-- A lease ends before a gap, so that the offsets follow from first_offset.
SELECT queen.push_batch('many gaps', '[{"n": 0, "x": 1}, {"n": 1}, {"n": 2}, {"n": 3, "x": 1}, {"n": 4}, {"n": 5, "x": 1}]') IS NOT NULL;
SELECT queen.push_batch('many gaps', '[{"n": 6}]') IS NOT NULL;
CALL queen.erase('many gaps', containing => '{"x": 1}');
SELECT first_offset, last_offset, messages, queen.ack(lease) FROM queen.pop_many('many gaps');
SELECT first_offset, last_offset, messages FROM queen.pop_many('many gaps', auto_ack => true);
SELECT first_offset, last_offset, messages, queen.ack(lease) FROM queen.pop_many('many gaps');
SELECT count(*) FROM queen.pop_many('many gaps');

-- It ends at 32 MB, and a larger message comes alone. jsonb counts as it prints: this number takes 128 kB.
SELECT count(queen.push_bytes('many large', repeat('x', mb << 20)::bytea)) FROM unnest('{15, 15, 3, 33, 0}'::int[]) mb;
CREATE FUNCTION sizes(queue text) RETURNS SETOF integer[] LANGUAGE plpgsql AS $$
BEGIN
	LOOP
		RETURN QUERY SELECT ARRAY(SELECT coalesce(length(p), octet_length(m::text)) >> 20 FROM unnest(payloads, messages) u (p, m))
		FROM queen.pop_many(queue, auto_ack => true);
		EXIT WHEN NOT FOUND;
	END LOOP;
END
$$;
SELECT sizes('many large');
SELECT count(queen.push('many numbers', ('[1' || repeat(', 1e131071', n) || repeat(', 1', 3000) || ']')::jsonb)) FROM unnest('{8, 8, 264, 0}'::int[]) n;
SELECT sizes('many numbers');
SELECT count(queen.push('many strings', to_jsonb(repeat(c, 3 << 20)))) FROM unnest(ARRAY['x', 'x', 'x', E'\x01', E'\x01']) c;
SELECT sizes('many strings');

-- Errors.
SELECT queen.create_queue('many jobs', 'work');
SELECT queen.pop_many('many jobs');
SELECT queen.drop_queue('many jobs');
SELECT attempts($$SELECT queen.pop_many('lots', max_messages => 100001)$$, $$SELECT queen.pop_many('lots', ack => '{NULL}')$$);
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT attempt($$SELECT queen.pop_many('lots')$$);
COMMIT;
