#!/usr/bin/env bash
# long_run.sh: do rate, latency and size stay flat? Durable pushes, pops and acknowledgements, with retention and statistics beside them.
#
#   MINUTES=30, ROW_MINUTES=3, MINUTE=60 (its seconds);   RATE=400000 messages a second, BATCH=1000 a push
#   PARTITIONS=200, PUSHERS=4, POPPERS=4;   MAX_MB=10000: gives up when the database is larger
#   DEDUP_WINDOW=60: each message has a dedup key, for so many seconds;   BACKUPS=1: every second row begins with a pg_basebackup
#   a quick look: BENCHES=long_run MINUTES=4 ROW_MINUTES=1 MINUTE=3 RATE=50000 make bench
#
# Messages are JSON of 200 bytes, and all differ. Pushes arrive at random times. Both latencies count from when a push was due: until its
# commit, and until a consumer has its last message. Messages are kept for a minute after their completion; background workers clean up and
# collect at their default intervals. The clients share the server's cores. The run fails unless every message arrives once and in order
# (bench/client/steady.cpp), and none is left.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

minute=${MINUTE:-60} row_minutes=${ROW_MINUTES:-3} batch=${BATCH:-1000} offered=${RATE:-400000} window=${DEDUP_WINDOW:-0}
rows=$(((${MINUTES:-30} + row_minutes - 1) / row_minutes)) period=$((row_minutes * minute))

build_client
if ((window > 0)); then
	execute "ALTER SYSTEM SET queen.dedup_size = '$((offered * window * 8 / 1000000 + 16))MB'" # as the manual says
	restart_server
fi
use_database long_run
execute "SELECT queen.create_queue('q', options => '{\"completed_retention\": $minute, \"dedup_window\": $window}')" \
	"SELECT queen.subscribe('q', 'default')" CHECKPOINT
backlog() { answer "SELECT coalesce(sum(lag), 0) FROM queen.lag('q', 'default')"; }

printf '%s messages a second are offered, %s a push.\n\n' "$offered" "$batch"
head_row minute pushed/s consumed/s "push: p50, ms" p99 "push to delivery: p50, ms" p99 "queen's tables, MB" backlog "server's CPU, cores" \
	"WAL a message, bytes" backup
exec {load}< <(exec "$client" steady rate="$offered" batch="$batch" partitions="${PARTITIONS:-200}" pushers="${PUSHERS:-4}" \
	poppers="${POPPERS:-4}" dedup=$((window > 0)) periods="$rows" period="$period")
load_pid=$!
trap 'kill "$load_pid" 2>/dev/null || true; rm -rf "$dir"' EXIT

for ((i = 0; i < rows; i++)); do
	backup=– before=$SECONDS cpu_before=$(server_cpu) wal_before=$(wal_position)
	if [ -n "${BACKUPS:-}" ] && ((i % 2)); then
		bytes=$(PGOPTIONS='-c client_min_messages=warning' pg_basebackup -D - -F tar -X none --checkpoint=fast | wc -c)
		backup="$((bytes >> 20)) MB in $((SECONDS - before)) s"
	fi
	read -r -u "$load" pushed push_p50 push_p99 consumed delivery_p50 delivery_p99 || die "the clients have stopped"
	row $(((i + 1) * row_minutes)) "$pushed" "$consumed" "$push_p50" "$push_p99" "$delivery_p50" "$delivery_p99" "$(queen_megabytes)" \
		"$(backlog)" "$(quotient $(($(server_cpu) - cpu_before)) $((period * 1000000)) 2)" \
		"$(quotient $(($(wal_position) - wal_before)) $((pushed * period)) 0)" "$backup"
	[ "$(answer "SELECT pg_database_size('long_run') >> 20")" -le "${MAX_MB:-10000}" ] || die "the database has outgrown MAX_MB"
done
read -r -u "$load" pushed received resent || die "the clients have stopped"

left=$(backlog)
printf '\nPushed %s, and %s of them again; received %s; left %s. Collections of statistics: %s.\n' "$pushed" "$resent" "$received" "$left" \
	"$(answer "SELECT format('%s, of which %s failed', attempts, failures) FROM queen.pg_stat_queen_collector")"
[[ $pushed == "$received" && $left == 0 ]] || die "not all messages were consumed"
dropdb --force long_run
