#!/usr/bin/env bash
# release.sh: queues that use nothing new, against a released version. Needs the git history, from which it builds that version.
#
#   REPS, SECONDS_EACH, SYNC: see bench/common.sh. A difference of a few per cent needs more pairs: REPS=9 SECONDS_EACH=2
#   RELEASE=COMMIT            what to compare with; by default, the last release in sql/released/COMMITS
#   RELEASE_TREE, RELEASE_BIN a build of it that exists: see use_release in bench/common.sh
#   CASES="jobs_1 jobs_100 keyed_1 log_1 log_100 reports_100 leases_100 steps_1 capture_1"
#
# Each version has a server of its own and one client. Both run at once on one core, so that a slow moment of that core hits both.
# A round adds, takes and completes one message or a batch of 100, in three commits, and "steps" saves five steps in between.
# Speed is by the processor time of the whole
# server, so background work is included.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

use_release "${RELEASE:-$(awk 'END { print $2 }' "$top/sql/released/COMMITS")}"

declare -A host=([current]=$PGHOST [released]=$dir/server) postmaster=([current]=$QUEEN_SERVER_PID)
released() { QUEEN_SERVER_DATA=$dir/server/data as_server "$RELEASE_BIN/$1" "${@:2}" >/dev/null; }
install -d -o "$("$as_user" --name)" "$dir/server"
released initdb -U postgres --auth=trust --no-locale --encoding=UTF8 --no-sync
cat "$QUEEN_SERVER_DATA/postgresql.conf" >"$dir/server/data/postgresql.conf"
released pg_ctl -l "$dir/server/log" -o "-k $dir/server" start
cores=$(taskset -cp $$ | sed 's/.*: //')
trap 'released pg_ctl -m immediate stop; taskset -cp "$cores" "${postmaster[current]}" >/dev/null; clean_up' EXIT
postmaster[released]=$(head -n 1 "$dir/server/data/postmaster.pid")
createdb -h "$dir/server" queen
PGHOST=$dir/server execute 'CREATE EXTENSION queen'
for pid in $$ "${postmaster[@]}"; do taskset -cp "${cores%%[-,]*}" "$pid" >/dev/null; done

job_script() { # job_script NAME BATCH ENQUEUE
	script "$1" "$3" \
		"SELECT array_agg(message_id) AS ids, array_agg(receipt) AS receipts, string_agg(message::text, '') AS body FROM queen.dequeue('$1', $2) \\gset" \
		"SELECT count(*) FROM queen.complete_batch(:ids::uuid[], :receipts::uuid[]);"
}
log_script() { # log_script NAME BATCH PUSH
	script "$1" "$3" \
		"SELECT min(lease::text) AS lease, string_agg(message::text, '') AS body FROM queen.pop('$1', 'g', $2) \\gset" \
		"SELECT queen.ack(:lease::uuid);"
}
job_script jobs_1 1 "SELECT queen.enqueue('jobs_1', :message);"
job_script jobs_100 100 "SELECT count(*) FROM queen.enqueue_batch('jobs_100', :messages);"
job_script keyed_1 1 "SELECT queen.enqueue('keyed_1', :message, key => (random() * 200)::int::text);"
log_script log_1 1 "SELECT queen.push('log_1', :message);"
log_script log_100 100 "SELECT count(*) FROM queen.push_batch('log_100', :messages);"
script steps_1 "SELECT queen.enqueue('steps_1', :message);" "SELECT message_id AS id, receipt FROM queen.dequeue('steps_1') \\gset" \
	"SELECT queen.save_step(:id::uuid, :receipt::uuid, 'step "{1..5}"', '{\"done\": true}');" "SELECT queen.complete(:id::uuid, :receipt::uuid);"
log_script capture_1 1 "INSERT INTO captured (content) VALUES (:message);"
for server in "${host[@]}"; do
	PGHOST=$server PGDATABASE=queen execute "CREATE TABLE captured (id bigserial PRIMARY KEY, at timestamptz DEFAULT now(), content jsonb)" \
		"SELECT queen.declare_capture('captured', 'capture_1')"
done
# as a library's worker ends jobs, and the leases of as many partitions
report="SELECT queen.worker_report(NULL, ('[' || :reports || ']')::json);"
script reports_100 "SELECT count(*) FROM queen.enqueue_batch('reports_100', :messages);" \
	"SELECT string_agg(format('{\"id\":\"%s\",\"lease\":\"%s\",\"outcome\":\"complete\"}', message_id, receipt), ',') AS reports FROM queen.dequeue('reports_100', 100) \\gset" "$report"
script leases_100 "SELECT count(queen.push('leases_100', :message, n::text)) FROM generate_series(1, 100) n;" \
	"SELECT string_agg(format('{\"lease\":\"%s\",\"outcome\":\"complete\",\"offset\":%s}', lease, msg_offset), ',') AS reports FROM queen.pop('leases_100', 'g', 100, max_partitions => 100) \\gset" "$report"

make_messages
message=$(answer "SELECT message FROM messages WHERE n = 1")
json_array=$(answer "SELECT jsonb_agg(message ORDER BY n) FROM messages")

# rounds VERSION SCRIPT BATCH SYNC: notes the messages for each second of processor time
rounds() (
	samples=$dir dir=$dir/$1.run
	mkdir -p "$dir"
	cp "$samples/$2.sql" "$dir"
	PGHOST=${host[$1]} QUEEN_SERVER_PID=${postmaster[$1]} PGDATABASE=queen
	execute "VACUUM queen.messages, queen.log_cursors"
	measure "$2" 1 "$4" -D message="$message" -D messages="$json_array"
	dir=$samples note "$1" "$(quotient "$((scripts * $3 * 1000000))" "$server_us")"
)

head_row queue synchronous_commit batch "messages a processor second" "queen $(control_version "$RELEASE_TREE/queen.control")" ratio range bar
for sync in $syncs; do
	for name in ${CASES:-jobs_1 jobs_100 keyed_1 log_1 log_100 reports_100 leases_100 steps_1 capture_1}; do
		forget
		for ((n = 0; n < reps; n++)); do
			rounds released "$name" "${name#*_}" "$sync" &
			rounds current "$name" "${name#*_}" "$sync"
			wait $!
		done
		row "${name%_*}" "$sync" "${name#*_}" "$(compared current released)" "$(at_least 0.95)"
	done
done
