#!/usr/bin/env bash
# pages.sh: how long the pages of "queen ui" take with very many queues, jobs and partitions, against ten of each.
#
# The large database has QUEUES (10000) queues of both kinds, JOBS_IN_ALL (1000000) jobs and PARTITIONS (1000000) partitions. Most jobs are in
# the queue "jobs", whose keys are at a limit. Most partitions are in "log", whose group has read half of them and is blocked in a hundredth.
# There are a tenth as many dead letters as jobs, of up to 1,000 types; every other queue has a problem, and all queues get a message in each of MINUTES (3)
# minutes and before each of the REPS rounds. Prints the medians of the times of HTTP responses. Run it by "make bench".
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

declare -A queues=([small]=10 [large]=${QUEUES:-10000}) jobs=([small]=10 [large]=${JOBS_IN_ALL:-1000000})
declare -A partitions=([small]=10 [large]=${PARTITIONS:-1000000}) address=()
declare -A paths=([overview]=/ ['work queue']='/queue?name=jobs' ['log queue']='/queue?name=log' ['list of queues']=/queues ['list of types']=/types)
pages=(overview 'work queue' 'log queue' 'list of queues' 'list of types')
declare -A bars=(['list of queues']='none: it shows more rows' ['list of types']='none: it shows more rows')
home=$PGDATABASE
export PGOPTIONS='-c synchronous_commit=off -c client_min_messages=error' QUEEN_UI_TOKEN=$RANDOM-$RANDOM-$RANDOM-of-the-benchmark

# in_steps COUNT STATEMENT: for n from 1 to COUNT, 10,000 in each transaction
in_steps() {
	execute "DO \$\$ BEGIN FOR low IN 1..$1 BY 10000 LOOP
		PERFORM $2 FROM generate_series(low, least(low + 9999, $1)) n;
		COMMIT;
	END LOOP; END \$\$"
}

# add_messages SIZE: one to each of the other queues
add_messages() {
	PGDATABASE=$1 execute "SELECT count(queen.enqueue('w' || i, '1')), count(queen.push('l' || i, '1')) FROM generate_series(2, ${queues[$1]} / 2) i"
}

fill() {
	use_database "$1"
	execute "SELECT queen.create_queue('jobs', 'work', '{\"max_in_flight_per_key\": 1}'), queen.create_queue('log', 'log', '{\"retry_delay\": \"1 h\"}')"
	in_steps $((jobs[$1] / 10)) "queen.enqueue('jobs', to_jsonb(n), headers => jsonb_build_object('queen_type', 'Job' || n % 1000))"
	execute "DO \$\$ BEGIN LOOP
		PERFORM queen.fail(message_id, receipt, 'no order ' || message::text) FROM queen.dequeue('jobs', 10000, '1 h');
		EXIT WHEN NOT FOUND;
		COMMIT;
	END LOOP; END \$\$"
	in_steps "${jobs[$1]}" "queen.enqueue('jobs', to_jsonb(n), key => (n % 1000)::text)"
	make_partitions log "${partitions[$1]}"
	execute "SELECT queen.subscribe('log', 'g')"
	in_steps $((partitions[$1] / 2)) "(SELECT count(*) FROM queen.pop('log', 'g', partition => (2 * n)::text, auto_ack => true))"
	in_steps $(((partitions[$1] + 99) / 100)) "(SELECT queen.nack(lease, error => 'no product') FROM queen.pop('log', 'g', partition => (2 * n - 1)::text))"
	add_messages "$1"
	execute "SELECT count(queen.subscribe('l' || i, 'g')) FROM generate_series(2, ${queues[$1]} / 2) i" \
		"SELECT count(queen.pause('w' || i)) FROM generate_series(2, ${queues[$1]} / 2, 10) i" 'VACUUM ANALYZE'
}

# start_workers SIZE: each holds jobs and a lease, and then waits at some queues
start_workers() {
	for i in 1 2 3 4; do
		PGDATABASE=$1 psql -qX -c "SELECT queen.dequeue('jobs', 1 + ${jobs[$1]} / 10000, '1 h'), queen.pop('log', 'g', partition => '$((2 * i + 1))', lease_time => '1 h')" \
			-c "SELECT queen.pop('l' || i, 'g', 100, auto_ack => true) FROM generate_series(2, ${queues[$1]} / 10 + 1) i WHERE i % 4 = $i - 1" \
			-c 'SELECT pg_sleep(3600)' >/dev/null 2>&1 &
	done
}

# response_time SIZE PATH: the median of 21 requests, in milliseconds
response_time() {
	python3 - "${address[$1]}" "$2" <<'PYTHON'
import http.client, os, statistics, sys, time
server = http.client.HTTPConnection(sys.argv[1])
server.request("GET", "/?token=" + os.environ["QUEEN_UI_TOKEN"])
login = server.getresponse()
login.read()
times = []
for _ in range(21):
    began = time.perf_counter()
    server.request("GET", sys.argv[2], headers={"Cookie": login.headers["Set-Cookie"].split(";")[0]})
    response = server.getresponse()
    response.read()
    times.append(time.perf_counter() - began)
    assert response.status == 200, response.status
print(f"{statistics.median(times) * 1000:.3f}")
PYTHON
}

# earlier benchmarks may have left databases, which take workers and room for statistics
execute "ALTER SYSTEM SET queen.state_queues = $((queues[large] + 50000))" "ALTER SYSTEM SET queen.state_groups = $((queues[large] + 50000))" \
	'ALTER SYSTEM SET max_worker_processes = 64'
restart_server
for size in small large; do
	fill "$size"
	start_workers "$size"
	queen ui --listen 127.0.0.1:0 >"$dir/$size.ui" 2>&1 &
	until address[$size]=$(grep -m 1 -oE '127\.0\.0\.1:[0-9]+' "$dir/$size.ui"); do
		kill -0 $! || die "queen ui has ended: $(cat "$dir/$size.ui")"
		sleep 0.1
	done
done
for _ in $(seq "${MINUTES:-3}"); do
	for size in small large; do add_messages "$size"; done
	execute 'SELECT pg_sleep(61 - extract(second FROM now()))'
done

errors=$(grep -c ERROR: "$QUEEN_SERVER_LOG" || true)
for _ in $(seq "$reps"); do
	for size in small large; do
		add_messages "$size"
		for page in "${pages[@]}"; do response_time "$size" "${paths[$page]}" >>"$dir/$size $page.sample"; done
	done
done
[ "$(grep -c ERROR: "$QUEEN_SERVER_LOG")" = "$errors" ] || die "a part of a page has failed: $(grep ERROR: "$QUEEN_SERVER_LOG" | tail -n 1)"

head_row page "${queues[large]} queues, ${jobs[large]} jobs, ${partitions[large]} partitions (ms)" 'ten of each (ms)' ratio range bar
for page in "${pages[@]}"; do
	row "$page" "$(median "large $page" 1)" "$(median "small $page" 1)" "$(compared "large $page" "small $page" | cut -d '|' -f 3- | xargs)" "${bars[$page]:-≤ 5}"
done
echo
echo "The large database has $(answer 'SELECT max(total) FROM queen.list_problems()') problems." \
	"Its last collection took $(answer 'SELECT round(last_time) FROM queen.pg_stat_queen_collector') ms."

export PGDATABASE=$home
for size in small large; do dropdb --force "$size"; done
execute 'ALTER SYSTEM RESET queen.state_queues' 'ALTER SYSTEM RESET queen.state_groups' 'ALTER SYSTEM RESET max_worker_processes'
restart_server
