#!/usr/bin/env bash
# retries.sh: the calls that a worker needs for the retries after an outage, and until a healthy customer's event, on stock settings.
#
#   RETRIES="2000 50000"     partitions, each with one event that has failed; the stock hot-list holds about 68,000
#   SLOTS=200                of the worker
#
# The bars for 2,000 retries and 200 slots are 25 calls, and 2 until the healthy event. Each call commits, and completes what the last one took.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

slots=${SLOTS:-200}
use_stock_server
use_database retries

execute "CREATE PROCEDURE consume(outcome text, INOUT calls int = 0, INOUT healthy int = NULL, INOUT ms int = NULL) LANGUAGE plpgsql AS \$\$
	DECLARE
		began timestamptz := clock_timestamp();
		reports json;
		has_healthy boolean;
	BEGIN
		LOOP
			SELECT json_agg(json_build_object('lease', d -> 'lease', 'outcome', outcome)), bool_or(d ->> 'partition' = 'healthy') INTO reports, has_healthy
			FROM json_array_elements(queen.worker_take(NULL, '{sales}', '{default}', $slots, reports) -> 'deliveries') d;
			COMMIT;
			EXIT WHEN reports IS NULL;
			calls := calls + 1;
			healthy := CASE WHEN has_healthy THEN calls ELSE healthy END;
		END LOOP;
		ms := 1000 * extract(epoch FROM clock_timestamp() - began);
	END \$\$"

head_row retries "first attempts, calls" "retries, calls" "healthy event, call" "retries, ms" "retry_blocked, ms"
for count in ${RETRIES:-2000 50000}; do
	execute "SELECT queen.create_queue('sales', options => '{\"retry_delay\": \"1 h\"}'), queen.subscribe('sales', 'default')" \
		"SELECT count(queen.push('sales', '1', n::text)) FROM generate_series(1, $count) n"
	IFS='|' read -r first _ < <(answer "CALL consume('retry')")
	IFS='|' read -r unblocked unblock_ms < <(answer "SELECT queen.retry_blocked('sales', 'default'),
		round(1000 * extract(epoch FROM clock_timestamp() - statement_timestamp()))")
	[ "$unblocked" = "$count" ] || die "$unblocked of $count partitions were blocked"
	execute "SELECT queen.push('sales', '1', 'healthy')"
	IFS='|' read -r calls healthy ms < <(answer "CALL consume('complete')")
	[ "$(answer "SELECT lag FROM queen.list_groups('sales')")" = 0 ] || die "not all were completed"
	row "$count" "$first" "$calls" "$healthy" "$ms" "$unblock_ms"
	execute "SELECT queen.drop_queue('sales')"
done
