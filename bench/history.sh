#!/usr/bin/env bash
# history.sh: does an operation get more expensive the more often it has been done to the same row or key?
#
# Runs each case of test/history/cases.sql STEPS (500) times and ten times as often, each on a new queue: with a commit after
# each call while another session holds a snapshot, and all in one transaction. Prints the session's processor time for
# each step, and its growth (medians of REPS pairs). A growth above 1.5 is marked.
# Run it by "make bench". CASES is a regular expression that picks cases by name.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

steps=${STEPS:-500}
export PGOPTIONS='-c synchronous_commit=off -c client_min_messages=error'
execute 'ALTER SYSTEM SET queen.timers = off' 'ALTER SYSTEM SET queen.maintain_interval = 0' 'SELECT pg_reload_conf()'
use_database history
psql -qX -v ON_ERROR_STOP=1 -f "$(dirname "$0")/../test/history/cases.sql" >/dev/null

coproc holder { psql -qXAt -v ON_ERROR_STOP=1; }
tell_holder() { echo "$1; SELECT 1;" >&"${holder[1]}" && read -r -u "${holder[0]}"; }

# run_case ID STEPS ONE_TRANSACTION
run_case() {
	execute 'CALL queen.maintain()' "VACUUM (INDEX_CLEANUP on) $tables"
	[ "$3" = true ] || tell_holder 'BEGIN ISOLATION LEVEL REPEATABLE READ'
	execute "$(answer "SELECT history.run(c, $2, $3, 'microseconds') FROM history.cases c WHERE id = $1")"
	[ "$3" = true ] || tell_holder COMMIT
}

tables=$(answer "SELECT string_agg(oid::regclass::text, ', ') FROM pg_class WHERE relnamespace = 'queen'::regnamespace AND relkind = 'r'")
head_row case "old versions kept by" "µs at $steps" "at $((steps * 10))" growth "known cause"
while IFS='|' read -r id one_transaction; do
	execute 'DELETE FROM history.costs'
	for _ in $(seq "$reps"); do
		run_case "$id" "$steps" "$one_transaction"
		run_case "$id" $((steps * 10)) "$one_transaction"
	done
	answer "WITH medians AS (
			SELECT name, one_transaction, steps,
				percentile_disc(0.5) WITHIN GROUP (ORDER BY (SELECT sum(a) FROM unnest(amounts) a) / steps) AS us
			FROM history.costs GROUP BY 1, 2, 3)
		SELECT format('| %s | %s | %s | %s | %s | %s |', name, CASE WHEN one_transaction THEN 'one transaction' ELSE 'a snapshot' END,
			round(a.us), round(b.us), format(CASE WHEN b.us > 1.5 * a.us THEN '**%s**' ELSE '%s' END, round(b.us / a.us, 2)), reason)
		FROM medians a JOIN medians b USING (name, one_transaction) JOIN history.runs USING (name, one_transaction)
		WHERE a.steps < b.steps"
done < <(psql -qXAt -v cases="${CASES:-}" <<<"SELECT id, one_transaction::text FROM history.runs WHERE name ~ :'cases' ORDER BY 1, 2")

execute 'ALTER SYSTEM RESET queen.timers' 'ALTER SYSTEM RESET queen.maintain_interval' 'SELECT pg_reload_conf()'
