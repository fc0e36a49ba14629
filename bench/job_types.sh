#!/usr/bin/env bash
# job_types.sh: what a type costs a job, and what very many types cost the server.
#
#   PAIRS=401      pairs of short rounds with and without types; a difference of a few per cent needs many
#   TYPES=100000   distinct types
#   SYNC ("on"): see bench/common.sh
#
# Jobs of five types go from four producers through a worker of the Node library, which is the fastest, so a type weighs most
# there. They do nothing. The jobs without a type have the same messages, and no headers.
# shellcheck disable=SC2154 # common.sh sets them
SYNC=${SYNC:-on}
. "$(dirname "$0")/common.sh"

types=${TYPES:-100000}
"$top/tools/need_npm.sh" >&2
use_database job_types

head_row batch synchronous_commit "typed, jobs/s" without ratio range bar
for sync in $syncs; do
	for batch in 1 100; do
		PGOPTIONS="-c synchronous_commit=$sync" NODE_PATH=$top/build/npm/node_modules \
			timeout 900 node "$top/bench/job_types.js" "$batch" "${PAIRS:-401}" >"$dir/report"
		cut -d ' ' -f 1 "$dir/report" >"$dir/typed.sample"
		cut -d ' ' -f 2 "$dir/report" >"$dir/untyped.sample"
		row "$batch" "$sync" "$(compared typed untyped)" "≥ 0.97"
	done
done

echo
execute "SELECT queen.reset_state_stats()" "CREATE PROCEDURE work_types(first int, last int) LANGUAGE plpgsql AS \$\$ BEGIN
	FOR low IN first..last BY 100 LOOP
		PERFORM queen.enqueue('many', '1', headers => jsonb_build_object('queen_type', md5(n::text))) FROM generate_series(low, least(low + 99, last)) n;
		PERFORM queen.complete(message_id, receipt) FROM queen.dequeue('many', 100);
		COMMIT;
	END LOOP;
END \$\$" "CREATE VIEW memory AS
	SELECT concat_ws(' | ', sum(completed), count(*), coalesce(sum(completed) FILTER (WHERE type = 'other'), 0),
		(SELECT sum(size)::bigint >> 10 FROM pg_shmem_allocations WHERE name LIKE 'queen %'),
		(SELECT sum(total_bytes)::bigint >> 10 FROM pg_backend_memory_contexts)) FROM queen.stat_job_types('many')"
head_row "distinct types" "rows of the view" "jobs counted as other" "queen's shared memory, kB" "the backend's memory, kB"
psql -qXAt -v ON_ERROR_STOP=1 -c "CALL work_types(1, $types / 10)" -c "TABLE memory" -c "CALL work_types($types / 10 + 1, $types)" -c "TABLE memory" | sed 's/.*/| & |/'
