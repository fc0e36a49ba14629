#!/usr/bin/env bash
# lint_tests.sh: no test is left out of the runs, and "make check" tests each guarantee. A part of tools/lint.sh.
. "$(dirname "$0")/env.sh"
cd "$TOP"
. tools/check/suites.sh
. tools/check/select.sh

verdict "every test has what it expects, and is scheduled" "$(
	for n in $(names test/sql/*.sql test/specs/*.spec); do
		[ -e "expected/$n.out" ] || [ -e "expected/${n}_1.out" ] || say "$n: no expected/$n.out"
	done
	for n in $(names expected/*.out); do
		[ -n "$(names test/sql/{"$n","${n%_[0-9]}"}.sql test/specs/{"$n","${n%_[0-9]}"}.spec)" ] || say "expected/$n.out: no such test"
	done
	# pg_isolation_regress reads the same folder of expected files
	names test/sql/*.sql test/specs/*.spec | sort | uniq -d | sed 's/$/: a name of both a regress and an isolation test/'
	list_stray_tests || true
)"

quick=$(
	# shellcheck disable=SC2046 # a list
	names $(CHECK_TIERS=quick files_of regress) $(of_tiers quick test/specs/*.spec test/t/*.pl test/unit/*_test.cpp)
	list_suites | awk '$2 == "quick" { print $1 }'
)
verdict "make check has a test for each guarantee" "$(
	sed -nE 's/^## ([0-9]+)\. .*/\1/p' docs/reference/guarantees.md | while read -r number; do
		grep -q "^| $number | " test/mechanisms.md || say "guarantee $number has no row in test/mechanisms.md"
	done
	grep -E '^\| [0-9]+ \| ' test/mechanisms.md | while IFS='|' read -r _ number promise tests _; do
		grep -qxF "$quick" <<<"${tests//\`/$'\n'}" || say "no test of the tier quick:$number-$promise"
	done
)"

exit "$failed"
