# What a rolled-back savepoint has pushed is never seen, whatever the nesting; the rest keeps its order.
# tier: quick
setup { CREATE EXTENSION IF NOT EXISTS queen; CREATE EXTENSION IF NOT EXISTS queen_test; }
teardown { CALL queen_test_reset(); }

session s1
step begin	{ BEGIN; }
step push1	{ SELECT queen.push('q', '1') IS NOT NULL AS pushed; }
step push2	{ SELECT queen.push('q', '2') IS NOT NULL AS pushed; }
step push3	{ SELECT queen.push('q', '3') IS NOT NULL AS pushed, queen.push('q', '"other"', partition => 'x') IS NOT NULL AS other; }
step push4	{ SELECT queen.push('q', '4') IS NOT NULL AS pushed; }
step spa	{ SAVEPOINT a; }
step spb	{ SAVEPOINT b; }
step toa	{ ROLLBACK TO a; }
step tob	{ ROLLBACK TO b; }
step rela	{ RELEASE a; }
step relb	{ RELEASE b; }
step fail	{ SELECT 1 / 0; }
step commit	{ COMMIT; }
step rollback	{ ROLLBACK; }
# more sub-transactions than a backend advertises; every third fails, nested ones too
step many
{
	DO $$
	BEGIN
		FOR i IN 1..200 LOOP
			BEGIN
				PERFORM queen.push('q', to_jsonb(i), partition => 'many');
				BEGIN
					PERFORM queen.push('q', to_jsonb(i * 1000), partition => 'many');
					IF i % 2 = 0 THEN RAISE EXCEPTION 'inner'; END IF;
				EXCEPTION WHEN raise_exception THEN NULL;
				END;
				IF i % 3 = 0 THEN RAISE EXCEPTION 'outer'; END IF;
			EXCEPTION WHEN raise_exception THEN NULL;
			END;
		END LOOP;
	END $$;
}

session s2
step look	{ SELECT partition, msg_offset, message FROM queen.pop('q', max_messages => 10, auto_ack => true, max_partitions => 10); }
step lookmany
{
	SELECT count(*), count(DISTINCT msg_offset), min(msg_offset), max(msg_offset),
		array_agg(message ORDER BY msg_offset) = (SELECT array_agg(m ORDER BY n) FROM (
			SELECT to_jsonb(i * 1000 ^ k), i * 2 + k FROM generate_series(1, 200) i, generate_series(0, 1) k
			WHERE i % 3 <> 0 AND (k = 0 OR i % 2 <> 0)) want(m, n)) AS as_pushed
	FROM queen.pop('q', 'g', 1000, auto_ack => true);
}

permutation begin push1 spa push2 toa push4 commit look look
permutation begin spa push1 spb push2 tob push3 rela push4 commit look look
permutation begin push1 spa push2 spb push3 relb toa push4 commit look look
permutation begin spa push1 spb push2 relb push3 rela push4 commit look look
permutation begin push1 spa push2 fail toa push4 commit look look
permutation begin push1 spa spb push2 push3 tob toa commit look look
permutation begin push1 spa push2 rela rollback look
permutation begin spa push1 push2 toa commit look
permutation many lookmany
