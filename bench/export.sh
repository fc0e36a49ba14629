#!/usr/bin/env bash
# export.sh: "queen export" and "queen import" of a large queue, against psql's \copy of a table with one jsonb column.
#
# MEGABYTES (1024) of orders of some 300 bytes, in one partition or without keys, and then with WIDTH (100000) of those.
# A log gets up to 1,000 messages of a partition in one push. Ratios are those of the speeds. Memory is the peak of the
# program, and the backend's without shared buffers; temporary files are the server's. Run it by "make bench".
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

bytes=$((${MEGABYTES:-1024} << 20)) width=${WIDTH:-100000}
export PGOPTIONS='-c client_min_messages=error'
use_database export
execute "CREATE FUNCTION an_order(n bigint) RETURNS jsonb RETURN jsonb_build_object('id', 1000000 + n, 'customer', 'customer-' || n % 9973,
		'email', left(md5(n::text), 10) || '@example.com', 'state', 'paid', 'amount', round(n % 9973 * 0.37, 2), 'currency', 'EUR',
		'created_at', timestamp '2026-01-01' + n * interval '1.1 s', 'token', md5((n * 31)::text),
		'address', n % 500 || ' Mill Road, Cambridge', 'note', 'Leave it at the door, if nobody is in')" \
	"CREATE TABLE plain AS SELECT an_order(n) AS message FROM (SELECT generate_series(1, $bytes / length(an_order(1000)::text)) AS n) numbers" \
	'CREATE TABLE loaded (message jsonb)'
messages=$(answer 'SELECT count(*) FROM plain')

start_over() { execute 'TRUNCATE loaded' 'DROP EXTENSION queen' 'CREATE EXTENSION queen' CHECKPOINT; }

# fill KIND WIDTH
fill() {
	local batch=$(((messages + $2 - 1) / $2)) add="push_batch('q', messages, (n % $2)::text)"
	[ "$1" = log ] || add="enqueue_batch('q', messages, key => CASE WHEN $2 > 1 THEN (n % $2)::text END)"
	start_over
	execute "SELECT count(*) FROM (
			SELECT n, jsonb_agg(message) AS messages
			FROM (SELECT row_number() OVER () / least($batch, 1000) AS n, message FROM plain) numbered GROUP BY n ORDER BY n) batches, queen.$add" \
		'VACUUM ANALYZE' CHECKPOINT
}

# The private memory of the program's backend in kB, and the server's temporary files in bytes, four times a second.
watch_backend() {
	local pid=
	while sleep 0.25; do
		[ -n "$pid" ] || pid=$(answer "SELECT pid FROM pg_stat_activity WHERE application_name = 'queen' AND datname = current_database()")
		sed -n 's/^RssAnon:[^0-9]*\([0-9]*\).*/\1/p' "/proc/${pid:-none}/status" >>"$dir/$1_backend.sample" 2>/dev/null || true
		{ du -sb "$QUEEN_SERVER_DATA/base/pgsql_tmp" 2>/dev/null || true; } | cut -f1 >>"$dir/$1_files.sample"
	done
}

# timed SAMPLE OUTPUT COMMAND…
timed() {
	local watcher='' seconds kilobytes
	rm -f "$2"
	note "$1_backend" 0 && note "$1_files" 0
	if [ "$3" = queen ]; then
		watch_backend "$1" &
		watcher=$!
	fi
	/usr/bin/python3 -c 'import resource, subprocess, sys, time
start = time.monotonic()
subprocess.run(sys.argv[2:], check=True, stdout=open(sys.argv[1], "w"), stderr=subprocess.DEVNULL)
print(time.monotonic() - start, resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)' "${@:2}" >"$dir/time"
	[ -z "$watcher" ] || kill "$watcher"
	read -r seconds kilobytes <"$dir/time"
	note "$1" "$seconds" && note "$1_program" "$kilobytes"
}

most() { sorted "$1" | tail -n 1; }

# report QUEUE COMMAND SAMPLE_OF_COPY
report() {
	row "$1" "$2" "$(median "$3" 1)" "$(median "$2" 1)" "$(compared "$3" "$2" | cut -d'|' -f3-)" \
		$(($(most "$2_program") >> 10)) $(($(most "$2_backend") >> 10)) $(($(most "$2_files") >> 20))
}

# compare NAME KIND WIDTH
compare() {
	forget
	fill "$2" "$3"
	for _ in $(seq "$reps"); do
		timed copy_out "$dir/copy" psql -qX -v ON_ERROR_STOP=1 -c '\copy plain TO pstdout'
		timed export "$dir/export" queen export q
	done
	report "$1" export copy_out
	start_over
	timed copy_in "$dir/nothing" psql -qX -v ON_ERROR_STOP=1 -c "\\copy loaded FROM '$dir/copy'"
	start_over
	timed import "$dir/nothing" queen import "$dir/export"
	report "$1" 'import' copy_in
}

head_row "$messages messages, $((bytes >> 20)) MB" command '\copy, s' 'queen, s' ratio range 'program, MB' 'backend, MB' 'temporary files, MB'
compare 'log, 1 partition' log 1
compare "log, $width partitions" log "$width"
compare 'work queue' work 1
compare "work queue, $width keys" work "$width"
export PGDATABASE=postgres
dropdb --force export
