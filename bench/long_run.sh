#!/usr/bin/env bash
# long_run.sh: do rate, latency and size stay flat? Durable pushes and pops, with retention, statistics and backups beside them.
#
#   MINUTES=30, ROW_MINUTES=3, MINUTE=60 (its seconds);   RATE=20000 messages a second, BATCH=20 a push (up to 100)
#   PARTITIONS=100, PUSHERS=8, POPPERS=8;   MAX_MB=5000: gives up when the database is larger
#   a quick look: BENCHES=long_run MINUTES=4 ROW_MINUTES=1 MINUTE=3 RATE=1000 make bench
#
# Pushes arrive at random times, and a push's latency counts from when it was due. Push to delivery is from the start of the push's
# statement until the consumer, which has the messages, begins to acknowledge them; it is noted in an unlogged table. Messages are
# kept for a minute after their completion; background workers clean up and collect at their default intervals. Every second row begins
# with a pg_basebackup, with a fast checkpoint, which is discarded. Fails unless as many messages were completed as pushed, and none is left.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

minute=${MINUTE:-60} row_minutes=${ROW_MINUTES:-3} batch=${BATCH:-20} offered=${RATE:-20000}
rows=$(((${MINUTES:-30} + row_minutes - 1) / row_minutes)) period=$((row_minutes * minute))
[ "$batch" -le 100 ] || die "BATCH is at most 100"

use_database long_run
make_messages
execute "SELECT queen.create_queue('q', options => '{\"completed_retention\": $minute}')" "SELECT queen.subscribe('q', 'default')" \
	"CREATE UNLOGGED TABLE deliveries (at float8, pushed_at float8[], completed bigint)"
now="date_part('epoch', statement_timestamp())"
script push "\set key random(1, ${PARTITIONS:-100})" \
	"SELECT count(*) FROM queen.push_batch('q', :messages, :key, jsonb_build_object('at', $now));"
script pop "SELECT count(*) AS n, array_agg(DISTINCT lease) AS leases, array_agg(DISTINCT headers ->> 'at') AS pushed_at," \
	"string_agg(message::text, '') AS body FROM queen.pop('q', max_messages => $((batch * 50)), max_partitions => 10) \gset" \
	'\if :n' "INSERT INTO deliveries SELECT $now, :pushed_at, queen.ack_all(:leases);" \
	'\else' "CALL queen.wait('q', timeout => '1 s');" '\endif'
messages=$(answer "SELECT jsonb_agg(message ORDER BY n) FROM messages WHERE n <= $batch")
backlog() { answer "SELECT coalesce(sum(lag), 0) FROM queen.lag('q', 'default')"; }

began=$(answer "SELECT $now")
pgbench -n -M prepared -f "$dir/pop.sql" -c "${POPPERS:-8}" -T $((rows * period + 5)) >/dev/null &
poppers=$!
pgbench -n -M prepared -f "$dir/push.sql" -c "${PUSHERS:-8}" -T $((rows * period)) -R "$(quotient "$offered" "$batch")" \
	-D messages="$messages" -l --log-prefix="$dir/pushes" >"$dir/report" &
pushers=$!

states=()
for ((i = 0; i < rows; i++)); do
	backup=– before=$SECONDS cpu_before=$(server_cpu)
	if ((i % 2)); then
		bytes=$(PGOPTIONS='-c client_min_messages=warning' pg_basebackup -D - -F tar -X none --checkpoint=fast | wc -c)
		backup="$((bytes >> 20)) MB in $((SECONDS - before)) s"
	fi
	sleep "$(answer "SELECT greatest(0, $began + $(((i + 1) * period)) - $now)")" # pg_sleep would hold a snapshot
	kill -0 "$poppers" 2>/dev/null || ((i == rows - 1)) || die "the consumers have stopped"
	states+=("$(queen_megabytes) | $(backlog) | $(quotient $(($(server_cpu) - cpu_before)) $((period * 1000000)) 2) | $backup")
	[ "$(answer "SELECT pg_database_size('long_run') >> 20")" -le "${MAX_MB:-5000}" ] || die "the database has outgrown MAX_MB"
done
wait "$pushers" || die "pushes failed"
wait "$poppers" || die "pops failed"

printf '%s messages a second are offered, %s a push.\n\n' "$offered" "$batch"
head_row minute pushed/s consumed/s "push: p50, ms" p99 "push to delivery: p50, ms" p99 "queen's tables, MB" backlog "server's CPU, cores" backup
for ((i = 0; i < rows; i++)); do
	awk -v began="$began" -v period="$period" -v i="$i" 'int(($5 + $6 / 1e6 - began) / period) == i { print $3 }' "$dir"/pushes.* >"$dir/times"
	within="floor((at - $began) / $period) = $i"
	read -ra push < <(percentiles 50 99 <"$dir/times")
	read -ra delivery < <(answer "SELECT ((at - unnest(pushed_at)) * 1e6)::bigint FROM deliveries WHERE $within" | percentiles 50 99)
	row $(((i + 1) * row_minutes)) $(($(wc -l <"$dir/times") * batch / period)) \
		"$(answer "SELECT round(sum(completed) / $period) FROM deliveries WHERE $within")" "${push[@]}" "${delivery[@]}" "${states[i]}"
done

pushed=$(($(reported "number of transactions actually processed") * batch)) completed=$(answer "SELECT sum(completed) FROM deliveries") left=$(backlog)
printf '\nPushed %s, completed %s, left %s. Collections of statistics: %s.\n' "$pushed" "$completed" "$left" \
	"$(answer "SELECT format('%s, of which %s failed', attempts, failures) FROM queen.pg_stat_queen_collector")"
[[ $pushed == "$completed" && $left == 0 ]] || die "not all messages were consumed within 5 s of the last push"
dropdb --force long_run
