#!/usr/bin/env bash
# databases.sh: many databases on a server with stock settings, where queen has four processes.
#
# DATABASES (200) have each been used, and are then left alone. The whole server's processor time is read for IDLE_SECONDS (120), and again
# without queen, since autovacuum visits each database once a minute. Then each gets a timer, 20 a second; again with a restart and a crash just before
# the first is due. A timer that fell due while the server was down counts from its start. Last, BUSY (20) of them get a cron rule for every second.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

count=${DATABASES:-200} busy=${BUSY:-20} idle=${IDLE_SECONDS:-120}
use_stock_server

# in_each COUNT SQL: in the first databases, with :n for the number
in_each() { for n in $(seq "$1"); do printf '\\c d%s\n\\set n %s\n%s;\n' "$n" "$n" "$2"; done | psql -qXAt -v ON_ERROR_STOP=1; }
processes() { answer "SELECT count(*) FROM pg_stat_activity WHERE backend_type LIKE 'queen%'"; }
launcher_ns() { cut -d' ' -f1 "/proc/$(answer "SELECT pid FROM pg_stat_activity WHERE backend_type = 'queen launcher'")/schedstat"; }
sleep_until() { execute "SELECT pg_sleep_until(timestamptz '$1' + '$2 s')"; }

# spread COUNT: reads at least so many seconds, one a line
spread() {
	sort -g | awk -v least="$1" '{ v[NR] = $1 } END { printf "%.2f s / %.2f s%s\n", v[int((NR + 1) / 2)], v[NR], NR < least ? ", and " least - NR " missing" : "" }'
}

# timers TITLE [SHUTDOWN [EVERY]]: in each database whose number is a multiple of EVERY
timers() {
	local first up=-infinity title=$1 every=${3:-1}
	first=$(answer "SELECT now() + '40 s'")
	in_each "$count" "SELECT queen.enqueue('timers', to_jsonb(at), deliver_at => at) FROM (SELECT timestamptz '$first' + :n * interval '50 ms') t(at)
		WHERE :n % $every = 0" >/dev/null
	if [ -n "${2:-}" ]; then
		execute CHECKPOINT
		sleep_until "$first" -0.5
		SHUTDOWN=$2 restart_server
		up=$(sed -n 's/ \[.*ready to accept connections//p' "$QUEEN_SERVER_LOG" | tail -n 1)
		title+=", with $(answer "SELECT count(*) FROM generate_series($every, $count, $every) n WHERE timestamptz '$first' + n * interval '50 ms' < '$up'") due at the start"
	fi
	sleep_until "$first" $((count / 20 + 10))
	row "$title, median / worst" "$(in_each "$count" "SELECT extract(epoch FROM enqueued_at - greatest((message #>> '{}')::timestamptz, '$up'))
		FROM queen.dequeue('timers') WHERE queen.complete(message_id, receipt)" | spread $((count / every)))" '≤ 1 s'
}

execute 'CREATE EXTENSION queen' 'CREATE DATABASE blank TEMPLATE postgres IS_TEMPLATE true' 'CREATE TABLE big AS SELECT generate_series(1, 1000000) i' 'ANALYZE big'
seq -f 'CREATE DATABASE d%.0f TEMPLATE blank;' "$count" | psql -qX -v ON_ERROR_STOP=1
in_each "$count" "SELECT queen.push('events', '1'), queen.enqueue('jobs', '1'); SELECT queen.pop('events', auto_ack => true);
	SELECT queen.complete(message_id, receipt) FROM queen.dequeue('jobs')" >/dev/null
execute CHECKPOINT
sleep 120

head_row what measured bar
since=$(answer 'SELECT now()') before=$(launcher_ns)
with=$(server_load "$idle")
row "$count idle databases: processes of queen" "$(processes)" 1
row "workers started in $idle s" "$(answer "SELECT count(*) FROM queen.pg_stat_queen_workers WHERE state_since > '$since'")" ''
row 'the launcher, of a core' "$(quotient $(($(launcher_ns) - before)) "${idle}e7" 3) %" '≤ 1 %'
row 'databases with current statistics and no problem' "$(in_each "$count" "SELECT snapshot_age < 15 AND queues = 2 AND NOT EXISTS (SELECT FROM queen.list_problems())
	FROM queen.pg_stat_queen_collector" | grep -c t)" "$count"

timers 'lateness of a timer in each'
timers 'after a restart' fast
timers 'after a crash' immediate
timers 'in every tenth, after a crash' immediate 10

in_each "$busy" "SELECT queen.create_queue('ticks', 'work'); SELECT queen.declare_cron('ticks', 'tick', '@every 1s', '1')" >/dev/null
for _ in {1..60}; do
	note parallel "$(answer 'EXPLAIN (ANALYZE, TIMING OFF) SELECT count(*) FROM big' | sed -n 's/.*Workers Launched: //p')"
	note processes "$(processes)"
	sleep 1
done
row "$busy databases with a rule for every second: the server, of a core" "$(server_load 15)" ''
row 'lateness, median / worst' "$(in_each "$busy" "SELECT extract(epoch FROM enqueued_at - (headers #>> '{queen_cron,at}')::timestamptz)
	FROM queen.dequeue('ticks', 1000)" | spread $((busy * 73)))" '≤ 2 s'
row 'processes of queen' "$(range processes)" '≤ 4'
row 'workers of a parallel query' "$(range parallel)" 2

sed -i '$d' "$QUEEN_SERVER_DATA/postgresql.conf"
restart_server
in_each "$count" SELECT >/dev/null
row 'the whole idle server, of a core, with / without queen' "$with / $(server_load "$idle")" ''
