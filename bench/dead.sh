#!/usr/bin/env bash
# dead.sh: how long it takes to group, retry, delete and cancel many jobs in one statement.
#
#   DEAD=100000              dead letters, each with a stack trace of 2 kB; half of them have one cause
#   HUGE=200                 dead letters with an error of 4 MB
#   a quick look: BENCHES=dead DEAD=10000 HUGE=20 make bench
#
# The memory is what the session holds when the call returns, without shared buffers.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

dead=${DEAD:-100000} huge=${HUGE:-200}

# bury QUEUE COUNT ERROR: the error may use the job's number n
bury() {
	execute "SELECT count(*) FROM queen.enqueue_batch('$1', (SELECT jsonb_agg(n) FROM generate_series(1, $2) n))" \
		"DO \$\$ BEGIN LOOP
			PERFORM queen.fail(message_id, receipt, $3) FROM queen.dequeue('$1', 10000, '1 h'), LATERAL (SELECT message::int) j (n);
			EXIT WHEN NOT FOUND;
		END LOOP; END \$\$" "VACUUM queen.messages, queen.dead_letters"
}

# timed WHAT QUERY: the query returns a number of jobs
timed() {
	local jobs ms kilobytes
	IFS='|' read -r jobs ms kilobytes < <(answer "WITH call AS MATERIALIZED ($2)
		SELECT call.*, round(1000 * extract(epoch FROM clock_timestamp() - statement_timestamp())),
			substring(pg_read_file('/proc/self/status') FROM 'RssAnon:\s*(\d+)') FROM call")
	row "$1" "$jobs" "$ms" "$((kilobytes / 1024))"
}

bury many "$dead" "format(E'Error: %s order %s\n', (ARRAY['timeout for', 'no such'])[n % 2 + 1], n) || repeat(E'    at run (/app/jobs.js:12:7)\n', 64)"
bury huge "$huge" "'unexpected response ' || n || E':\n' || repeat(md5(n::text), 131072)"

head_row call jobs ms "MB of memory"
timed "list_dead_causes" "SELECT sum(count) FROM queen.list_dead_causes('many')"
timed "list_dead_causes, errors of 4 MB" "SELECT sum(count) FROM queen.list_dead_causes('huge')"
timed "retry_dead of one cause" "SELECT queen.retry_dead('many', 'Error: timeout for order ?')"
timed "delete_dead of one cause" "SELECT queen.delete_dead('many', 'Error: no such order ?')"
timed "cancel_jobs" "SELECT queen.cancel_jobs('many', 'ready')"
