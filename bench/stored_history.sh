#!/usr/bin/env bash
# stored_history.sh: the space that 90 days of history take, and the time of a type's page for each period.
#
# TYPES (100) types have jobs in every step. The server has stock settings and the clocks of test/clock.c, which the script moves: by
# days for 83 days, by hours for six, and by minutes for the last, so that its keeper writes and its autovacuum cleans as in any other day.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

export PGOPTIONS='-c synchronous_commit=off'
use_stock_server
cc -O2 -shared -fPIC -o "$dir/clock.so" "$top/test/clock.c" -ldl
head -c 48 /dev/zero >"$dir/clocks" && chmod 666 "$dir/clocks"
(cd / && "$as_user" env "CLOCK_FILE=$dir/clocks" "LD_PRELOAD=$dir/clock.so" "$(command -v pg_ctl)" restart -D "$QUEEN_SERVER_DATA" -l "$QUEEN_SERVER_LOG" >/dev/null)
execute 'CREATE EXTENSION queen' 'ALTER SYSTEM SET queen.sleep_after = -1' "CREATE PROCEDURE work() LANGUAGE sql AS \$\$
	SELECT queen.enqueue('jobs', '1', headers => jsonb_build_object('queen_type', 'Billing::InvoiceJob' || n % ${TYPES:-100})) FROM generate_series(1, 2 * ${TYPES:-100}) n;
	SELECT CASE WHEN random() < 0.1 THEN queen.retry(message_id, receipt, '0') ELSE queen.complete(message_id, receipt) END FROM queen.dequeue('jobs', 10000) \$\$"

offset=0
is_sampled="SELECT pg_reload_conf() AND last_run > date_trunc('minute', now()) FROM queen.pg_stat_queen_workers WHERE task = 'throughput'"
# pass COUNT SECONDS
pass() {
	for _ in $(seq "$1"); do
		execute 'CALL work()'
		offset=$((offset + $2))
		perl -e 'open F, "+<", $ARGV[0]; print F pack "q6", ($ARGV[1] * 1e6, 0, 0) x 2' "$dir/clocks" "$offset"
		until [ "$(answer "$is_sampled")" = t ]; do sleep 0.01; done
	done
}
pass 84 86400
pass 144 3600
pass 1440 60

head_row rows MB bar
row "$(answer 'SELECT count(*) FROM queen.history')" "$(answer "SELECT round(pg_total_relation_size('queen.history') / 1048576.0, 1)")" '≤ 50'
echo

queen ui --listen 0 >"$dir/address" 2>/dev/null &
until [ -s "$dir/address" ]; do sleep 0.1; done
curl -s -c "$dir/cookies" -o /dev/null "$(<"$dir/address")"
for _ in $(seq 41); do
	for period in 1h 1d 1w 90d; do
		seconds=$(curl -sf -b "$dir/cookies" -o "$dir/page" -w '%{time_total}' "$(cut -d / -f 1-3 "$dir/address")/type?queue=jobs&name=Billing::InvoiceJob1&period=$period")
		grep -q 'Running time</h3>' "$dir/page" || die "the page for $period has no history"
		note "$period" "$(quotient "$seconds" 0.001)"
	done
done
head_row "a type's page for" ms "against an hour" bar
for period in 1h 1d 1w 90d; do row "$period" "$(median "$period" 1)" "$(quotient "$(median "$period" 3)" "$(median 1h 3)" 2)" '≤ 3'; done
