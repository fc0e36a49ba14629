#!/usr/bin/env bash
# workqueue.sh: work queues: what a claim costs by the backlog, and under a held snapshot.
#
#   REPS, SECONDS_EACH, SYNC: see bench/common.sh
#   BACKLOGS="1000 1000000"  messages that a claim is measured at;   MINUTE=60, WORK_CLIENTS=4: seconds and clients of each part of "held"
#   PARTS="claim held"    which of them
#   a quick look: BENCHES=workqueue REPS=1 SECONDS_EACH=1 SYNC=off BACKLOGS="1000 100000" MINUTE=5 make bench
#
# A claim: one client enqueues a message, takes one and acknowledges it, at a queue of so many messages, for SECONDS_EACH behind a fifth of that for what a
# session looks up once; its time is that of the last two statements as pgbench reports it. The held snapshot: each
# client enqueues a message, takes one and acknowledges it; MINUTE s clean, then 5 × MINUTE s while another session holds a snapshot, an ANALYZE in the
# middle; then the queue is filled with 100,000 messages, drained, and measured for MINUTE s more: right behind a drain; and once more without it.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

backlogs=${BACKLOGS:-1000 1000000} minute=${MINUTE:-60} workers=${WORK_CLIENTS:-4} parts=${PARTS:-claim held}

make_messages
json_array=$(answer "SELECT jsonb_agg(message ORDER BY n) FROM messages")

# ---- scripts ----

cat >"$dir/queen_put.sql" <<'SQL'
SELECT count(*) FROM queen.enqueue_batch(:queue, :messages);
SQL
cat >"$dir/queen_take.sql" <<'SQL'
SELECT count(*) AS n, array_agg(message_id) AS ids, array_agg(receipt) AS receipts, string_agg(message::text, '') AS body FROM queen.dequeue(:queue, :batch) \gset
\if :n
SELECT count(*) FROM queen.complete_batch(:ids::uuid[], :receipts::uuid[]);
\endif
SQL
cat >"$dir/round.sql" <<'SQL'
SELECT queen.enqueue('held', '{"order": 4711, "state": "paid", "note": "two hundred bytes or so of a message, as an application would enqueue it"}');
SELECT count(*) AS n, array_agg(message_id) AS ids, array_agg(receipt) AS receipts FROM queen.dequeue('held') \gset
\if :n
SELECT count(*) FROM queen.complete_batch(:ids::uuid[], :receipts::uuid[]);
\endif
SQL

cat >"$dir/claim.sql" <<'SQL'
SELECT queen.enqueue(:queue, '{"order": 4711, "state": "paid", "note": "two hundred bytes or so of a message, as an application would enqueue it"}');
SELECT message_id, receipt, message FROM queen.dequeue(:queue) \gset
SELECT queen.complete(:message_id::uuid, :receipt::uuid);
SQL

tidy() { execute "VACUUM ANALYZE queen.messages"; }

# fill QUEUE COUNT: up to so many, by 4 clients in commits of 100 messages
fill() {
	local missing
	missing=$(answer "SELECT $2 - count(*) FROM queen.messages JOIN queen.queues USING (log_id) WHERE name = '$1'")
	[ "$missing" -le 0 ] || run queen_put 4 off -t $(((missing + 399) / 400)) -D queue="$1" -D messages="$json_array"
	tidy
}

# ---- a claim, by the backlog ----

part_claim() {
	local n backlog
	forget
	for ((n = 0; n < reps; n++)); do
		for backlog in $backlogs; do
			fill "of $backlog" "$backlog"
			run claim 1 off -T $(((each + 4) / 5)) -D queue="of $backlog"
			run claim 1 off -r -T "$each" -D queue="of $backlog"
			note "$backlog" "$(awk '/dequeue|complete/ { us += 1000 * $1 } END { print us }' "$dir/report")"
		done
	done
	head_row "messages in the queue" "dequeue + acknowledge, µs"
	for backlog in $backlogs; do row "$backlog" "$(median "$backlog")"; done
	# shellcheck disable=SC2086 # a list
	set -- $backlogs
	printf '\nThe last against the first: %s\n\n' "$(quotient "$(median "${!#}")" "$(median "$1")" 2)"
}

# ---- a held snapshot ----

round() {
	run round "$workers" "${syncs##* }" -T "$1"
	reported tps
}
part_held() {
	local n clean held
	answer "SELECT queen.create_queue('held', 'work')" >/dev/null
	tidy
	round "$((minute / 4 + 1))" >/dev/null
	clean=$(round "$minute")
	psql -qX -c "BEGIN ISOLATION LEVEL REPEATABLE READ" -c "SELECT 1" -c "SELECT pg_sleep(86400)" >/dev/null 2>&1 &
	holder=$!
	sleep 1
	head_row "part" "enqueue + dequeue + acknowledge, runs/s" "against clean"
	row clean "$clean" 1
	for n in 1 2 3 4 5; do
		[ "$n" != 3 ] || psql -qX -c "ANALYZE queen.messages"
		held=$(round "$minute")
		row "held, part $n" "$held" "$(quotient "$held" "$clean" 2)"
	done
	run queen_put 4 off -t 250 -D queue=held -D messages="$json_array"
	run queen_take 4 off -t 260 -D queue=held -D batch=100
	held=$(round "$minute")
	row "behind a drain of 100,000" "$held" "$(quotient "$held" "$clean" 2)"
	# against the clean part alone, the machine's drift would pass for the snapshot's work
	kill "$holder" 2>/dev/null || true
	wait "$holder" 2>/dev/null || true
	psql -qXAt -c "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE query LIKE 'SELECT pg_sleep(%' AND pid <> pg_backend_pid()" >/dev/null
	tidy
	held=$(round "$minute")
	row "clean again" "$held" "$(quotient "$held" "$clean" 2)"
}

for part in $parts; do "part_$part"; done
