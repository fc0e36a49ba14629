#!/usr/bin/env bash
# limits.sh: what do limits cost a job when the keys do not fit into memory, and in one long transaction?
#
#   PARTS="used waiting transaction";   REPS: see bench/common.sh. One client, asynchronous commits; interleaved, medians.
#   a quick look: BENCHES=limits REPS=1 MANY=20000 JOBS_EACH=200 DRAINED=100 make bench
#
# used:        FEW (1000) and MANY (1000000) keys have used up a rate_limit_per_key of 1 a day. JOBS_EACH (2000) jobs of other
#              keys are enqueued, dequeued and acknowledged, each step in a commit. The same again after a restart, from
#              the first call on. The last row is the longest of the calls that then find nothing.
# waiting:     the same, but each of those keys has a job waiting.
# transaction: one transaction dequeues and acknowledges the jobs of DRAINED (500) keys under max_in_flight_per_key,
#              and another those of ten times as many.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

few=${FEW:-1000} many=${MANY:-1000000} jobs=${JOBS_EACH:-2000} drained=${DRAINED:-500}
export PGOPTIONS='-c synchronous_commit=off'

use_database limits
execute "CREATE PROCEDURE fill(queue text, keys int) LANGUAGE plpgsql AS \$\$
	BEGIN
		FOR low IN 1..keys BY 5000 LOOP
			PERFORM FROM (SELECT jsonb_agg(n) AS messages, jsonb_agg('user ' || n) AS names FROM generate_series(low, least(low + 4999, keys)) n) s,
				queen.enqueue_batch(queue, messages, keys => names);
			COMMIT;
		END LOOP;
	END \$\$" \
	"CREATE PROCEDURE drain(queue text, missing int) LANGUAGE plpgsql AS \$\$
	BEGIN
		WHILE missing > 0 LOOP
			missing := missing - count(*) FROM queen.dequeue(queue, 1000) WHERE queen.complete(message_id, receipt);
			COMMIT;
		END LOOP;
	END \$\$" \
	"CREATE FUNCTION since(began timestamptz) RETURNS float8 RETURN 1e6 * date_part('epoch', clock_timestamp() - began)" \
	"CREATE PROCEDURE work(queue text, jobs int, INOUT us float8 DEFAULT NULL) LANGUAGE plpgsql AS \$\$
	DECLARE
		began timestamptz := clock_timestamp();
		taken record;
	BEGIN
		FOR i IN 1..jobs LOOP
			PERFORM queen.enqueue(queue, '0', key => gen_random_uuid()::text);
			COMMIT;
			SELECT * INTO STRICT taken FROM queen.dequeue(queue);
			COMMIT;
			ASSERT taken.message = '0' AND queen.complete(taken.message_id, taken.receipt), 'a key has exceeded its rate';
			COMMIT;
		END LOOP;
		us := since(began) / jobs;
	END \$\$" \
	"CREATE FUNCTION longest_look(queue text, calls int) RETURNS float8 LANGUAGE plpgsql AS \$\$
	DECLARE
		began timestamptz;
		us float8 := 0;
	BEGIN
		FOR i IN 1..calls LOOP
			began := clock_timestamp();
			ASSERT count(*) = 0 FROM queen.dequeue(queue), 'a key has exceeded its rate';
			us := greatest(us, since(began));
		END LOOP;
		RETURN us / 1000;
	END \$\$"

# daily_rate NAME WAITING: the queues are NAME_few and NAME_many
daily_rate() {
	local size queue when i calls=$((many / 50000 + 3))
	for size in few many; do
		queue=${1}_$size
		execute "SELECT queen.create_queue('$queue', 'work', '{\"rate_limit_per_key\": 1, \"rate_interval_per_key\": \"1 day\"}')" \
			"CALL fill('$queue', ${!size})" "CALL drain('$queue', ${!size})"
		[ "$2" = no ] || execute "CALL fill('$queue', ${!size})" "SELECT longest_look('$queue', $calls)"
	done
	execute "VACUUM ANALYZE queen.messages, queen.recent_deliveries" CHECKPOINT

	head_row "keys $1: µs a job" "$many keys" "$few keys" ratio range bar
	for when in running "after a restart"; do
		forget
		for ((i = 0; i < reps; i++)); do
			[ "$when" = running ] || restart_server
			for size in few many; do note "$size" "$(answer "CALL work('${1}_$size', $jobs)")"; done
		done
		row "$when" "$(compared many few)" "≤ 2"
	done
	row "longest empty dequeue, ms" "$(answer "SELECT round(longest_look('${1}_many', $calls))")" \
		"$(answer "SELECT round(longest_look('${1}_few', $calls))")" "" "" ""
	execute "SELECT queen.drop_queue('${1}_few'), queen.drop_queue('${1}_many')" "CALL queen.maintain()"
	restart_server
}

part_used() { daily_rate used no; }
part_waiting() { daily_rate waiting yes; }

part_transaction() {
	local keys i
	execute "SELECT queen.create_queue('long', 'work', '{\"max_in_flight_per_key\": 1}')" \
		"CREATE FUNCTION drain_at_once(jobs int) RETURNS float8 LANGUAGE plpgsql AS \$\$
		DECLARE
			began timestamptz := clock_timestamp();
		BEGIN
			FOR i IN 1..jobs LOOP
				ASSERT queen.complete(message_id, receipt) FROM queen.dequeue('long');
			END LOOP;
			RETURN since(began) / jobs;
		END \$\$"
	forget
	for ((i = 0; i < reps; i++)); do
		for keys in "$drained" $((10 * drained)); do
			execute "CALL fill('long', $keys)" "VACUUM queen.messages"
			note "$keys" "$(answer "SELECT drain_at_once($keys)")"
		done
	done
	head_row "one transaction: µs a job" "$((10 * drained)) keys" "$drained keys" ratio range bar
	row max_in_flight_per_key "$(compared $((10 * drained)) "$drained")" "≤ 1.5"
}

for part in ${PARTS:-used waiting transaction}; do
	"part_$part"
	echo
done
dropdb --force limits
