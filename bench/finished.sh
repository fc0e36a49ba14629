#!/usr/bin/env bash
# finished.sh: what keep_finished costs, and what postponed jobs cost the others.
#
#   REPS, SECONDS_EACH, SYNC: see bench/common.sh
#   POSTPONED=1000000        jobs that wait for a month
#   a quick look: BENCHES=finished REPS=1 SECONDS_EACH=1 SYNC=off POSTPONED=100000 make bench
#
# A round enqueues, takes and completes one job or a batch of 100, in three commits. The queue with keep_finished also gets a result for
# each job. It keeps them for a second and the keeper runs each second, so the cost of deleting them is included.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

postponed=${POSTPONED:-1000000} clients=${WORK_CLIENTS:-4}

make_messages
json_array=$(answer "SELECT jsonb_agg(message ORDER BY n) FROM messages")

cat >"$dir/1.sql" <<'SQL'
SELECT queen.enqueue(:queue, '{"order": 4711, "state": "paid", "note": "two hundred bytes or so of a message, as an application would enqueue it"}');
SELECT count(*) AS n, min(message_id::text) AS id, min(receipt::text) AS receipt FROM queen.dequeue(:queue) \gset
\if :n
SELECT queen.complete(:id::uuid, :receipt::uuid, :result::jsonb);
\endif
SQL
cat >"$dir/100.sql" <<'SQL'
SELECT count(*) FROM queen.enqueue_batch(:queue, :messages);
SELECT count(*) AS n, array_agg(message_id) AS ids, array_agg(receipt) AS receipts, string_agg(message::text, '') AS body FROM queen.dequeue(:queue, 100) \gset
\if :n
SELECT count(*) FROM queen.complete_batch(:ids::uuid[], :receipts::uuid[], array_fill(:result::jsonb, ARRAY[:n::integer]));
\endif
SQL

# rounds QUEUE BATCH SYNC RESULT: notes the jobs a second
rounds() {
	execute "VACUUM queen.messages, queen.finished_jobs"
	run "$2" "$clients" "$3" -T "$each" -D queue="$1" -D messages="$json_array" -D result="$4"
	note "$1" "$(reported tps | awk -v batch="$2" '{ print $1 * batch }')"
}

# compare QUEUE OTHER RESULT
compare() {
	local sync batch n
	for sync in $syncs; do
		for batch in 1 100; do
			forget
			for ((n = 0; n < reps; n++)); do
				rounds "$2" "$batch" "$sync" null
				rounds "$1" "$batch" "$sync" "$3"
			done
			row "$1" "$sync" "$batch" "$(compared "$1" "$2")"
		done
	done
}

answer "SELECT queen.create_queue('plain', 'work'), queen.create_queue('keep_finished', 'work', '{\"keep_finished\": \"1 s\"}'),
	queen.create_queue('postponed', 'work', '{\"max_in_flight\": 100000}'), queen.create_queue('limited', 'work', '{\"max_in_flight\": 100000}')" >/dev/null
head_row queue synchronous_commit batch "jobs/s" "without" ratio range
execute "ALTER SYSTEM SET queen.maintain_interval = 1"
answer "SELECT pg_reload_conf()" >/dev/null
compare keep_finished plain '{"status": 200, "sent": true}'
execute "ALTER SYSTEM RESET queen.maintain_interval"
answer "SELECT pg_reload_conf()" >/dev/null

execute "DO \$\$ BEGIN FOR i IN 1..$postponed / 10000 LOOP
	PERFORM queen.enqueue_batch('postponed', (SELECT jsonb_agg(n) FROM generate_series(1, 10000) n));
	PERFORM queen.postpone(message_id, receipt, '30 days') FROM queen.dequeue('postponed', 10000, '1 h');
	COMMIT;
END LOOP; END \$\$"
compare postponed limited null
