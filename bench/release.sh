#!/usr/bin/env bash
# release.sh: queues that use nothing new, against a released version. Needs the git history, from which it builds that version.
#
#   REPS, SECONDS_EACH, SYNC: see bench/common.sh. A difference of a few per cent needs more pairs: REPS=9 SECONDS_EACH=2
#   RELEASE=COMMIT            what to compare with; by default, the last release in sql/released/COMMITS
#   CASES="jobs_1 jobs_100 keyed_1 log_1 log_100"
#
# Each version has a server of its own and one client. Both run at once on one core, so that a slow moment of that core hits both.
# A round adds, takes and completes one message or a batch of 100, in three commits. Speed is by the processor time of the whole
# server, so background work is included.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

release=${RELEASE:-$(awk 'END { print $2 }' "$(dirname "$0")/../sql/released/COMMITS")}

mkdir "$dir/release"
git -C "$(dirname "$0")/.." archive "$release" | tar -x -C "$dir/release" || die "commit $release is not in this checkout"
# shellcheck disable=SC2016 # for the inner shell. Its server stops when this script ends, and closes the pipe
coproc env -u PGHOST -u PGDATABASE "$dir/release/tools/with_server.sh" -c "shared_buffers=$(answer 'SHOW shared_buffers')" \
	-c "max_wal_size=$(answer 'SHOW max_wal_size')" sh -c 'echo "server $PGHOST $QUEEN_SERVER_PID" && cat' 2>"$dir/release.log"
declare -A host=([current]=$PGHOST) postmaster=([current]=$QUEEN_SERVER_PID)
until [ "${word:-}" = server ]; do
	read -r word 'host[released]' 'postmaster[released]' <&"${COPROC[0]}" || { cat "$dir/release.log" >&2; die "$release does not start"; }
done
# shellcheck disable=SC2034 # the trap closes it
input=${COPROC[1]} runner=$COPROC_PID
cores=$(taskset -cp $$ | sed 's/.*: //')
trap 'exec {input}>&-; wait "$runner"; taskset -cp "$cores" "${postmaster[current]}" >/dev/null; rm -rf "$dir"' EXIT
for pid in $$ "${postmaster[@]}"; do taskset -cp "${cores%%[-,]*}" "$pid" >/dev/null; done

job_script() { # job_script NAME BATCH ENQUEUE
	script "$1" "$3" \
		"SELECT array_agg(message_id) AS ids, array_agg(receipt) AS receipts, string_agg(message::text, '') AS body FROM queen.dequeue('$1', $2) \\gset" \
		"SELECT count(*) FROM queen.acknowledge_batch(:ids::uuid[], :receipts::uuid[]);"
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

head_row queue synchronous_commit batch "messages a processor second" "${release:0:8}" ratio range
for sync in $syncs; do
	for name in ${CASES:-jobs_1 jobs_100 keyed_1 log_1 log_100}; do
		forget
		for ((n = 0; n < reps; n++)); do
			rounds released "$name" "${name#*_}" "$sync" &
			rounds current "$name" "${name#*_}" "$sync"
			wait $!
		done
		row "${name%_*}" "$sync" "${name#*_}" "$(compared current released)"
	done
done
