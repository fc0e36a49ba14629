#!/usr/bin/env bash
# browse.sh: looking at a log of very many partitions against one of 10, and searching a log against a sequential scan.
#
#   WIDTH=1000000 partitions with one message each;   MESSAGES=1000000 in the log that is searched
#
# Calls are timed inside the server, and take turns; medians of REPS. After a restart the push feed is empty.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

width=${WIDTH:-1000000} messages=${MESSAGES:-1000000}
export PGOPTIONS='-c synchronous_commit=off -c max_parallel_workers_per_gather=0 -c client_min_messages=warning'

use_database browse
make_messages
make_partitions narrow 10
make_partitions wide "$width"
execute "CREATE TABLE rows AS SELECT n / 1000 AS batch, m.message || jsonb_build_object('order', n) AS message
		FROM generate_series(0, $messages - 1) g (n), LATERAL (SELECT message FROM messages m WHERE m.n = g.n % 100 + 1) m" \
	"SELECT count(*) FROM (SELECT batch, jsonb_agg(message) AS messages FROM rows GROUP BY batch) b,
		queen.push_batch('long', b.messages, (b.batch % 10)::text)" \
	'VACUUM ANALYZE' \
	"CREATE FUNCTION us(query text, calls int) RETURNS float8 LANGUAGE plpgsql AS \$\$
	DECLARE
		began timestamptz := clock_timestamp();
	BEGIN
		FOR i IN 1 .. calls LOOP
			EXECUTE 'SELECT count(*) FROM ' || query;
		END LOOP;
		RETURN 1e6 * date_part('epoch', clock_timestamp() - began) / calls;
	END \$\$"

# pair WHAT CALLS FIRST SECOND: a row that compares two FROM clauses
pair() {
	local i
	forget
	for ((i = 0; i < reps; i++)); do
		note first "$(answer "SELECT us(\$q\$$3\$q\$, $2)")"
		note second "$(answer "SELECT us(\$q\$$4\$q\$, $2)")"
	done
	row "$1" "$(compared first second)"
}

# pushed_since QUEUE: pushes 100 messages to 10 partitions; prints a call of queen.follow that returns them
pushed_since() {
	local after
	after=$(answer "SELECT resume_after FROM queen.follow('$1', after => 'now')")
	execute "DO \$\$ BEGIN FOR i IN 1..100 LOOP PERFORM queen.push('$1', '1', (i % 10 + 1)::text); COMMIT; END LOOP; END \$\$"
	echo "queen.follow('$1', after => '$after')"
}

follow_wide=$(pushed_since wide) follow_narrow=$(pushed_since narrow)
head_row call "$width partitions, µs" '10 partitions, µs' ratio range
pair 'a page of 10 partitions' 200 "queen.list_partitions('wide', 10)" "queen.list_partitions('narrow', 10)"
pair 'the last 20 messages' 200 "queen.list_messages('wide', 20)" "queen.list_messages('narrow', 20)"
pair 'following 100 new messages' 200 "$follow_wide" "$follow_narrow"
restart_server
pair 'the last 20 messages, after a restart' 1 "queen.list_messages('wide', 20)" "queen.list_messages('narrow', 20)"
pair 'following 100 new messages, across a restart' 1 "$follow_wide" "$follow_narrow"
echo
head_row "search through $messages messages" 'µs' 'sequential scan, µs' ratio range
pair containing 1 "queen.list_messages('long', containing => '{\"order\": 7}')" "rows WHERE message @> '{\"order\": 7}'"
pair matching 1 "queen.list_messages('long', matching => '\$.order == 7')" "rows WHERE message @@ '\$.order == 7'"
dropdb --force browse
