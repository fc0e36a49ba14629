#!/usr/bin/env bash
# capture.sh: what a capture costs the writers of its table, and a backfill beside them. On stock settings.
#
#   ROUNDS=11 of 30 statements of 1,000 rows, and of 3,000 of one row, each with an asynchronous commit, timed inside the server.
#   ROWS=10000000 for the backfill, beside four writers that update 500 random rows a second.
#
# The outbox is a table with a serial key, which a PL/pgSQL row trigger fills with the row as jsonb.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

rows=${ROWS:-10000000}
use_stock_server
use_database capture

columns='id bigint PRIMARY KEY, customer int NOT NULL, state text NOT NULL, amount numeric NOT NULL, placed_at timestamptz NOT NULL'
values="n, n % 10000, 'placed', n % 977 * 0.25, clock_timestamp()"
execute "CREATE TABLE plain ($columns); CREATE TABLE outboxed ($columns); CREATE TABLE captured ($columns)" \
	"CREATE TABLE outbox (id bigserial PRIMARY KEY, source text, op text, content jsonb, created_at timestamptz DEFAULT now())" \
	"CREATE FUNCTION fill_outbox() RETURNS trigger LANGUAGE plpgsql AS \$\$
	BEGIN
		INSERT INTO outbox (source, op, content) VALUES (TG_TABLE_NAME, TG_OP, to_jsonb(NEW));
		RETURN NULL;
	END \$\$" \
	"CREATE TRIGGER fill_outbox AFTER INSERT ON outboxed FOR EACH ROW EXECUTE FUNCTION fill_outbox()" \
	"SELECT queen.declare_capture('captured', 'captured')"

for table in plain outboxed captured; do
	execute "CREATE PROCEDURE fill_$table(statements int, size int, INOUT us numeric DEFAULT NULL, INOUT wal int DEFAULT NULL) LANGUAGE plpgsql AS \$\$
		DECLARE
			first bigint := coalesce(max(id), 0) + 1 FROM $table;
			began timestamptz := clock_timestamp();
			lsn pg_lsn := pg_current_wal_insert_lsn();
		BEGIN
			FOR i IN 0 .. statements - 1 LOOP
				INSERT INTO $table SELECT $values FROM generate_series(first + i * size, first + (i + 1) * size - 1) n;
				COMMIT;
			END LOOP;
			us := round(1e6 * extract(epoch FROM clock_timestamp() - began) / statements / size, 1);
			wal := (pg_current_wal_insert_lsn() - lsn) / statements / size;
		END \$\$"
done

for ((i = 0; i < ${ROUNDS:-11}; i++)); do
	for size in 1000 1; do
		for table in plain outboxed captured; do
			result=$(PGOPTIONS='-c synchronous_commit=off' answer "CALL fill_$table($((size == 1 ? 3000 : 30)), $size)")
			note "time.$size.$table" "${result%|*}"
			note "wal.$size.$table" "${result#*|}"
		done
	done
done

at_most() { awk -v bar="$1" -v ratio="$(median compared 2)" 'BEGIN { print "≤ " bar ": " (ratio <= bar ? "met" : "**missed**") }'; }
head_row "for each row" "no trigger" captured outbox ratio range bar
row "µs, in statements of 1,000" "$(median time.1000.plain)" "$(compared time.1000.{captured,outboxed})" "$(at_most 1.1)"
row "bytes of WAL" "$(median wal.1000.plain)" "$(compared wal.1000.{captured,outboxed})" "$(at_most 0.6)"
row "µs, one in each transaction" "$(median time.1.plain)" "$(compared time.1.{captured,outboxed})" ""
row "bytes of WAL" "$(median wal.1.plain)" "$(compared wal.1.{captured,outboxed})" ""
echo

# ---- a backfill ----

execute "DROP TABLE plain, outboxed, captured, outbox" "CREATE TABLE orders ($columns)" \
	"INSERT INTO orders SELECT $values FROM generate_series(1, $rows) n" "VACUUM ANALYZE orders" "CHECKPOINT" \
	"SELECT queen.declare_capture('orders', 'orders'), queen.subscribe('orders', 'copy')"
script update "\\set id random(1, $rows)" "UPDATE orders SET amount = amount + 1 WHERE id = :id"

head_row "backfill of $rows rows" seconds "rows/s" "MB of its process: first tenth" "at most" "writes beside it" "their ms: p50, p99, longest" bar
for options in '{}' '{"consumer_group": "copy"}'; do
	forget
	rm -f "$dir"/writes.*
	pgbench -n -M prepared -c 4 -R 500 -T 3600 -f "$dir/update.sql" -l --log-prefix="$dir/writes" >"$dir/report" 2>&1 &
	writers=$!
	began=$EPOCHREALTIME
	psql -qXAt -v ON_ERROR_STOP=1 -c "SELECT pg_backend_pid()" -c "CALL queen.backfill('orders', 'orders', '$options')" >"$dir/pid" &
	backfill=$!
	while sleep 0.2 && kill -0 "$backfill" 2>/dev/null; do
		awk '/^RssAnon/ { printf "%.1f\n", $2 / 1024 }' "/proc/$(cat "$dir/pid")/status" >>"$dir/memory.sample" 2>/dev/null || true
	done
	wait "$backfill" || die "the backfill failed"
	seconds=$(awk -v began="$began" -v now="$EPOCHREALTIME" 'BEGIN { printf "%.1f", now - began }')
	kill -ALRM "$writers"
	wait "$writers" || die "a writer failed: $(cat "$dir/report")"

	# the seventh field is the time that a write was behind its schedule
	awk '{ print $3 - $7 }' "$dir"/writes.* >"$dir/wait.sample"
	longest=$(sorted wait | tail -n 1)
	early=$(head -n "$(($(wc -l <"$dir/memory.sample") / 10 + 1))" "$dir/memory.sample" | sort -g | tail -n 1)
	row "for $([ "$options" = '{}' ] && echo all groups || echo one group)" "$seconds" "$(quotient "$rows" "$seconds" 0)" "$early" "$(sorted memory | tail -n 1)" \
		"$(wc -l <"$dir/wait.sample")" "$(percentiles 50 99 <"$dir/wait.sample" | sed 's/ /, /'), $(quotient "$longest" 1000 0)" \
		"< 1 s: $([ "$longest" -lt 1000000 ] && echo met || echo '**missed**')"
done
