#!/usr/bin/env bash
# space.sh: the disk space that a drained backlog keeps, on a server with stock settings and with nobody's help.
#
# SPACE_JOBS (2000000) jobs of 150 bytes are enqueued and completed. Ten more stay at the end of the table, and another queue gets 20 jobs
# a second while the space comes back. The bar is a fifth of the largest size, within SPACE_SECONDS (600).
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

batches=$((${SPACE_JOBS:-2000000} / 1000)) limit=${SPACE_SECONDS:-600}
use_stock_server
use_database space

# the database's size includes the reserve file
empty=$(answer "SELECT pg_database_size('space')")
megabytes() { answer "SELECT (pg_database_size('space') - $empty) >> 20"; }

execute "DO \$\$ BEGIN FOR i IN 1..$batches LOOP
	PERFORM queen.enqueue_array('backlog', array_fill(to_json(repeat('x', 150))::text, ARRAY[1000]));
	COMMIT;
END LOOP; END \$\$"
filled=$(megabytes)
execute "DO \$\$ BEGIN FOR i IN 1..$batches LOOP
	PERFORM queen.complete_batch(array_agg(message_id), array_agg(receipt)) FROM queen.dequeue_many('backlog', 1000);
	COMMIT;
END LOOP; END \$\$" "SELECT queen.enqueue('stays', '1') FROM generate_series(1, 10)"
drained=$(megabytes) began=$SECONDS
[ "$(answer 'SELECT count(*) FROM queen.messages')" = 10 ] || die "the backlog was not drained"

script light "SELECT queen.enqueue('light', '1');" "SELECT queen.complete(message_id, receipt) FROM queen.dequeue('light');"
kept=$drained before=0
while ((SECONDS - began < limit && (kept * 5 > drained || kept < before))); do
	run light 1 off -R 20 -T 10 --log --log-prefix="$dir/times"
	before=$kept kept=$(megabytes)
done

head_row jobs enqueued drained kept share bar after "a job meanwhile, p50 / p99 / longest"
row $((batches * 1000)) "$filled MB" "$drained MB" "$kept MB" "$(quotient "$kept" "$drained" 3)" "≤ 0.2" "$((SECONDS - began)) s" \
	"$(awk '{ print $3 - $7 }' "$dir"/times.* | percentiles 50 99 99.9999 | sed 's| | / |g') ms"
((kept * 5 <= drained)) || die "the backlog keeps more than a fifth of its space"
