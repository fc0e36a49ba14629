#!/usr/bin/env bash
# send.sh: "queen send" of a large file, against psql's \copy into a table with one jsonb column and no index.
#
# MEGABYTES (1024) of NDJSON and of CSV, whose rows are orders of some 300 bytes as JSON, of KEYS (10000) customers. Each
# run is one durable transaction into empty tables. \copy cannot make jsonb of a CSV row, so for CSV it gets the very
# messages that send makes of the file; the last row shows what CSV into text columns takes. The ratio is that of the
# speeds. Memory is the peak of the program, and the backend's without shared buffers. Run it by "make bench".
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

bytes=$((${MEGABYTES:-1024} << 20))
export PGOPTIONS='-c client_min_messages=error'
use_database send
execute 'CREATE TABLE plain (message jsonb)' \
	"CREATE VIEW orders AS SELECT 1000000 + n AS id, 'customer-' || abs(hashint8(n)) % ${KEYS:-10000} AS customer,
		left(md5(n::text), 10) || '@example.com' AS email, (ARRAY['paid', 'open', 'shipped'])[n % 3 + 1] AS state,
		round(n % 9973 * 0.37, 2) AS amount, 'EUR' AS currency, timestamp '2026-01-01' + n * interval '1.1 s' AS created_at,
		md5((n * 31)::text) AS token, n % 500 || ' Mill Road, Cambridge' AS address, 'Leave it at the door, if nobody is in' AS note
		FROM (SELECT generate_series(1, $bytes / 100) AS n) numbers" \
	'CREATE TABLE texts (a text, b text, c text, d text, e text, f text, g text, h text, i text, j text)'

# make_file NAME QUERY OPTIONS: its first whole lines
make_file() { { psql -qX -c "\\copy ($2) TO pstdout $3" || true; } | head -c "$bytes" | sed '$d' >"$dir/$1"; }
make_file orders.ndjson 'SELECT row_to_json(orders) FROM orders' ''
make_file orders.csv 'TABLE orders' 'CSV HEADER'
psql -qX -c "\\copy (SELECT row_to_json(o) FROM (SELECT id::text, customer, email, state, amount::text, currency, created_at::text, token, address, note \
	FROM orders LIMIT $(($(wc -l <"$dir/orders.csv") - 1))) o) TO '$dir/csv.ndjson'"

# The greatest private memory of the program's backend so far, in kB, ten times a second.
watch_backend() {
	local pid=
	while sleep 0.1; do
		[ -n "$pid" ] || pid=$(answer "SELECT pid FROM pg_stat_activity WHERE application_name = 'queen' AND datname = current_database()")
		sed -n 's/^RssAnon:[^0-9]*\([0-9]*\).*/\1/p' "/proc/${pid:-none}/status" >>"$dir/backend.sample" 2>/dev/null || true
	done
}

# timed SAMPLE COMMAND…
timed() {
	execute 'TRUNCATE plain, texts' 'DROP EXTENSION queen' 'CREATE EXTENSION queen' CHECKPOINT
	/usr/bin/python3 -c 'import resource, subprocess, sys, time
start = time.monotonic()
subprocess.run(sys.argv[1:], check=True, stdout=subprocess.DEVNULL)
print(time.monotonic() - start, resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)' "${@:2}" >"$dir/time"
	note "$1" "$(cut -d' ' -f1 "$dir/time")"
}

# compare FILE FILE_OF_COPY KIND OPTION…
compare() {
	forget
	note backend 0
	for _ in $(seq "$reps"); do
		timed copy psql -qX -v ON_ERROR_STOP=1 -c "\\copy plain FROM '$dir/$2'"
		watch_backend &
		timed send queen send q "$dir/$1" --create "${@:3}"
		kill $!
		note memory "$(cut -d' ' -f2 "$dir/time")"
	done
	row "$1, $(wc -l <"$dir/$2") messages" "${*:3}" "$(median copy 1)" "$(median send 1)" "$(compared copy send | cut -d'|' -f3-)" \
		$(($(sorted memory | tail -n 1) >> 10)) $(($(sorted backend | tail -n 1) >> 10))
}

head_row "file of $((bytes >> 20)) MB" queue '\copy, s' 'send, s' ratio range 'program, MB' 'backend, MB'
for files in 'orders.ndjson orders.ndjson' 'orders.csv csv.ndjson'; do
	for queue in log 'log --partition-from customer' work 'work --key-from customer'; do
		# shellcheck disable=SC2086 # they are words
		compare $files $queue
	done
done
timed texts psql -qX -v ON_ERROR_STOP=1 -c "\\copy texts FROM '$dir/orders.csv' CSV HEADER"
row 'orders.csv into text columns' – "$(median texts 1)" – – – – –
export PGDATABASE=postgres
dropdb --force send
