#!/usr/bin/env bash
# rights.sh: what rights for single queues cost a push and a pop.
#
#   ROUNDS=21 of CALLS=2000 calls, each with an asynchronous commit, timed inside the server. The roles take turns; medians.
#
# The role with rights for all queues has a database of its own, in which no role is limited.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

calls=${CALLS:-2000}
export PGOPTIONS='-c synchronous_commit=off'
declare -A grants=(
	[all]="SELECT queen.grant_producer(ROLE), queen.grant_consumer(ROLE)"
	[one]="SELECT queen.grant_producer(ROLE, queue => 'q1'), queen.grant_consumer(ROLE, queue => 'q1')"
	[fifty]="SELECT queen.grant_producer(ROLE, queue => 'q' || n), queen.grant_consumer(ROLE, queue => 'q' || n) FROM generate_series(50, 1, -1) n"
) statements=(
	[push]="PERFORM queen.push('q1', '1')"
	[pop]="ASSERT (SELECT count(*) FROM queen.pop('q1', auto_ack => true)) = 1"
)

for role in "${!grants[@]}"; do
	use_database "rights_$role"
	execute "CREATE ROLE rights_$role LOGIN" "${grants[$role]//ROLE/\'rights_$role\'}" "SELECT queen.subscribe('q1', 'default')"
	for call in push pop; do
		execute "CREATE PROCEDURE $call(INOUT us float8 DEFAULT NULL) LANGUAGE plpgsql AS \$\$
			DECLARE
				began timestamptz := clock_timestamp();
			BEGIN
				FOR i IN 1 .. $calls LOOP
					${statements[$call]};
					COMMIT;
				END LOOP;
				us := 1e6 * date_part('epoch', clock_timestamp() - began) / $calls;
			END \$\$"
	done
done

for ((i = 0; i < ${ROUNDS:-21}; i++)); do
	for role in all one fifty; do
		for call in push pop; do
			us=$(PGUSER=rights_$role PGDATABASE=rights_$role answer "CALL $call()")
			note "$call.$role" "$us"
		done
	done
done

head_row call "queues that the role may use" "µs" "with rights for all queues" ratio range
for call in push pop; do
	for role in one fifty; do row "$call" "$role" "$(compared "$call.$role" "$call.all")"; done
done
for role in "${!grants[@]}"; do
	dropdb --force "rights_$role"
	PGDATABASE=postgres execute "DROP ROLE rights_$role"
done
