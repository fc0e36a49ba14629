#!/usr/bin/env bash
# activity.sh: how long the view of consumers and queen.throughput() take with many queues, and what the history costs an idle server.
#
# QUEUES (10000) work queues each have a standing backlog and a running job, which one session has taken. They all get
# a job in each of MINUTES (3) minutes. Prints medians of REPS calls. Run it by "make bench".
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

queues=${QUEUES:-10000} minutes=${MINUTES:-3}
export PGOPTIONS='-c synchronous_commit=off -c client_min_messages=error'
execute 'ALTER SYSTEM SET queen.sleep_after = -1' 'SELECT pg_reload_conf()' # to see what the keeper's samples cost
use_database activity
add_jobs="SELECT count(queen.enqueue('q' || i, '1')) FROM generate_series(1, $queues) i"
next_minute='SELECT pg_sleep(61 - extract(second FROM now()))'

# time_of NAME SQL
time_of() {
	forget
	script call "$2"
	for _ in $(seq "$reps"); do
		run call 1 off -t 3
		note call "$(reported 'latency average')"
	done
	row "$1" "$(median call 1) ms"
}

execute "$add_jobs"
for _ in $(seq "$minutes"); do execute "$add_jobs" "$next_minute"; done
mkfifo "$dir/consumer"
psql -qX -f "$dir/consumer" >/dev/null &
exec 4>"$dir/consumer"
echo "SELECT count(*) FROM generate_series(1, $queues) i, queen.dequeue('q' || i, 1, '1 hour');" >&4
until [ "$(answer "SELECT count(*) = $queues FROM queen.messages WHERE receipt IS NOT NULL")" = t ]; do sleep 1; done
execute 'VACUUM ANALYZE' 'SELECT queen.collect()'

head_row what "with $queues queues"
time_of 'the last hour of one queue' "SELECT count(*) FROM queen.throughput('q1')"
time_of 'the last day of all queues' "SELECT count(*) FROM queen.throughput(period => '1 day')"
time_of pg_stat_queen_consumers 'SELECT count(*) FROM queen.pg_stat_queen_consumers'
time_of pg_stat_queen_queues 'SELECT count(*) FROM queen.pg_stat_queen_queues'

sampling="SELECT total_time FROM queen.pg_stat_queen_workers WHERE database = current_database() AND task = 'throughput'"
execute "$next_minute"
before=$(answer "$sampling") cpu_before=$(server_cpu)
sleep 60
row 'idle: the whole server' "$(quotient $(($(server_cpu) - cpu_before)) 600000 2) % of a core"
row 'idle: one sample' "$(answer "SELECT round(($sampling) - $before)") ms"
exec 4>&-
execute 'ALTER SYSTEM RESET queen.sleep_after' 'SELECT pg_reload_conf()'
