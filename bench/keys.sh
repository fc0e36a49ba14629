#!/usr/bin/env bash
# keys.sh: keys in work queues: does a large key delay the small ones, and what do keys cost a claim?
#
#   PARTS="fair claim overrides";   REPS, SECONDS_EACH (10): see bench/common.sh. One client, asynchronous commits; interleaved, medians.
#   a quick look: BENCHES=keys REPS=1 SECONDS_EACH=1 LARGE=10000 KEYS=100 CHURN=1000 OVERRIDES=1000 make bench
#
# fair:  SMALL (1000) keys get one message each, behind LARGE (1000000) messages of one key, or in an empty queue of another database.
#        A loop in the server takes one message and acknowledges it, in two commits, until it has had all the small ones.
# claim: the time of a dequeue and its acknowledgement in the server, in queues of 2 × KEYS (10000) messages with no key, one key or KEYS keys.
#        What is taken is enqueued again with its key. A second database has the same queues and a held snapshot, under which
#        CHURN (200000) messages have passed through each. Both run at the same time, and long enough for the periodic scans to get their usual share.
# overrides: the same time for KEYS keys with max_in_flight_per_key, when OVERRIDES (100000) other keys have limits of their own, or none has.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

large=${LARGE:-1000000} small=${SMALL:-1000} keys=${KEYS:-10000} churn=${CHURN:-200000}
export PGOPTIONS='-c synchronous_commit=off'
make_messages
message=$(answer "SELECT message FROM messages WHERE n = 1") messages=$(answer "SELECT jsonb_agg(message) FROM messages")

part_fair() {
	local database limit i
	for database in alone beside; do
		use_database "$database"
		execute "SELECT queen.create_queue('q', 'work')" "CREATE PROCEDURE serve(missing int, INOUT ms numeric DEFAULT NULL) LANGUAGE plpgsql AS \$\$
			DECLARE
				began timestamptz := clock_timestamp();
				taken record;
			BEGIN
				WHILE missing > 0 LOOP
					SELECT * INTO STRICT taken FROM queen.dequeue('q');
					COMMIT;
					ASSERT queen.complete(taken.message_id, taken.receipt);
					COMMIT;
					missing := missing - (taken.headers ->> 'queen_key' <> 'large')::int;
					ms := 1000 * extract(epoch FROM clock_timestamp() - began);
					ASSERT ms < 60000, 'the small keys are starved';
				END LOOP;
			END \$\$"
	done
	script large "SELECT count(*) FROM queen.enqueue_batch('q', :messages, key => 'large');"
	run large 2 off -t $(((large + 199) / 200)) -D messages="$messages"
	execute "VACUUM ANALYZE queen.messages"

	head_row max_in_flight_per_key "$small keys beside one with $large messages, ms" alone ratio range bar
	for limit in null 1; do
		forget
		for ((i = 0; i < reps; i++)); do
			for PGDATABASE in alone beside; do
				execute "SELECT queen.configure('q', '{\"max_in_flight_per_key\": $limit}')" \
					"SELECT queen.enqueue('q', '$message', key => 'small ' || n) FROM generate_series(1, $small) n"
				ms=$(answer "CALL serve($small)")
				note "$PGDATABASE" "$ms"
			done
		done
		row "${limit/null/none}" "$(compared beside alone)" "≤ 1.5"
		[ "$(answer "SELECT 2 * count(*) FROM queen.messages")" -ge "$large" ] || die "most of the large key was delivered before the small ones"
	done
	for database in alone beside; do dropdb --force "$database"; done
}

make_claim() {
	execute "CREATE PROCEDURE claim(queue text, INOUT us float8 DEFAULT 0) LANGUAGE plpgsql AS \$\$
		DECLARE
			until timestamptz := clock_timestamp() + '${SECONDS_EACH:-10} s';
			began timestamptz;
			taken record;
			claims int := 0;
		BEGIN
			WHILE clock_timestamp() < until LOOP
				began := clock_timestamp();
				SELECT * INTO STRICT taken FROM queen.dequeue(queue);
				COMMIT;
				ASSERT queen.complete(taken.message_id, taken.receipt);
				COMMIT;
				us := us + 1e6 * date_part('epoch', clock_timestamp() - began);
				claims := claims + 1;
				PERFORM queen.enqueue(queue, taken.message, headers => taken.headers);
				COMMIT;
			END LOOP;
			us := us / claims;
		END \$\$"
}

part_claim() {
	local database count i holder
	script churn "SELECT array_agg(message_id) AS ids, array_agg(receipt) AS receipts, array_agg(headers ->> 'queen_key') AS keys FROM queen.dequeue(:queue, 100) \gset" \
		"SELECT count(*) FROM queen.complete_batch(:ids, :receipts);" \
		"SELECT count(queen.enqueue(:queue, :message, key => k)) FROM unnest(:keys::text[]) k;"
	for database in clean held; do
		use_database "$database"
		make_claim
		for count in 0 1 "$keys"; do
			execute "SELECT queen.enqueue('q$count', '$message', key => 'c' || n % nullif($count, 0)) FROM generate_series(1, 2 * $keys) n"
		done
	done
	execute "SELECT pg_sleep(86400)" 2>/dev/null &
	holder=$!
	until [ -n "$(answer "SELECT backend_xmin FROM pg_stat_activity WHERE datname = 'held' AND wait_event = 'PgSleep'")" ]; do
		kill -0 "$holder"
		sleep 0.1
	done
	for count in 0 1 "$keys"; do run churn 1 off -t $(((churn + 99) / 100)) -D queue="q$count" -D message="$message"; done
	for PGDATABASE in clean held; do execute "VACUUM ANALYZE queen.messages"; done

	forget
	for ((i = 0; i < reps; i++)); do
		for count in 0 1 "$keys"; do
			PGDATABASE=clean answer "CALL claim('q$count')" >"$dir/clean.us" &
			note "held.$count" "$(PGDATABASE=held answer "CALL claim('q$count')")"
			wait $!
			note "clean.$count" "$(<"$dir/clean.us")"
		done
	done
	head_row "dequeue + acknowledge: first / second" "first, µs" second ratio range bar
	for database in clean held; do
		row "$database: one key / no key" "$(compared "$database.1" "$database.0")" ""
		row "$database: $keys keys / one key" "$(compared "$database.$keys" "$database.1")" "≤ 1.3"
		dropdb --force "$database"
	done
	for count in 0 1 "$keys"; do row "held / clean, keys: $count" "$(compared "held.$count" "clean.$count")" ""; done
	wait "$holder" || true # it has lost its database
}

part_overrides() {
	local count=${OVERRIDES:-100000} queue i
	use_database overrides
	make_claim
	for queue in none one many; do
		execute "SELECT queen.create_queue('$queue', 'work', '{\"max_in_flight_per_key\": 2}')" \
			"SELECT queen.enqueue('$queue', '$message', key => 'c' || n % $keys) FROM generate_series(1, 2 * $keys) n"
	done
	execute "SELECT queen.configure_key('one', 'other', '{\"max_in_flight_per_key\": 9}')" \
		"SELECT queen.configure_key('many', 'other ' || n, '{\"max_in_flight_per_key\": 9, \"rate_limit_per_key\": 9}') FROM generate_series(1, $count) n" \
		"VACUUM ANALYZE"
	forget
	for ((i = 0; i < reps; i++)); do
		for queue in none one many; do note "$queue" "$(answer "CALL claim('$queue')")"; done
	done
	head_row "dequeue + acknowledge of other keys" "with, µs" without ratio range bar
	row "one key has its own limits" "$(compared one none)" "≤ 1.1"
	row "$count keys have" "$(compared many none)" "≤ 1.1"
	dropdb --force overrides
}

for part in ${PARTS:-fair claim overrides}; do
	"part_$part"
	echo
done
