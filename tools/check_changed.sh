#!/usr/bin/env bash
# check_changed.sh [FILE…]: runs the test files that have changed, or the named ones, many times under tools/unsteady.sh.
#
#   SINCE=commit   what to compare with; by default the branch's upstream, or else HEAD     TIMES=20   how often
#
# It stops after the first round with a failure, whose logs are then still in build/check.
. "$(dirname "$0")/env.sh"
cd "$TOP"
. tools/parts.sh

[[ ${TIMES:=20} =~ ^[1-9][0-9]*$ ]] || die "TIMES must be a positive number, not \"$TIMES\""
files=$(printf '%s\n' "$@")
if [ $# = 0 ]; then
	since=${SINCE:-$(git merge-base HEAD '@{upstream}' 2>/dev/null || say HEAD)}
	files=$(git diff --name-only --diff-filter=d "$since" -- && git ls-files --others --exclude-standard)
fi

declare -A chosen=() # the tests of each runner
while read -r file; do
	[ -z "$file" ] || [ -e "$file" ] || die "no such file: $file"
	name=$(names "$file")
	case $file in
		test/sql/*.sql | test/specs/*.spec | test/t/*.pl) chosen[server]+=" $name" ;;
		expected/*.out) chosen[server]+=" ${name%_[0-9]}" ;;
		test/cluster/*.py) chosen[server]+=" $(grep -lF "cluster/$name.py" test/t/*.pl || say 080)" ;;
		test/unit/*_test.cpp) chosen[suites]+=" unit" ;;
		test/conformance/*.py) chosen[suites]+=" conformance conformance_more" ;;
		test/bad_day/*.py) chosen[suites]+=" short_day" ;;
		test/steps/*) chosen[suites]+=" slips" ;;
		test/failover/*) chosen[suites]+=" failover" ;;
		test/orders/*) chosen[suites]+=" orders" ;;
		test/soak/*.py) chosen[suites]+=" soak" ;;
		test/cli/*_test.*) chosen[program]+=" ${name%_test}" ;;
		clients/node/test/*.test.js) chosen[node]+=" ${name%.test}" ;;
		clients/go/*_test.go) chosen[go]+=" $(sed -nE 's/^func ((Test|Example)\w*)\(.*/\1/p' "$file" | xargs)" ;;
		clients/ruby/test/app/*) ;;
		clients/ruby/test/*_test.rb) chosen[ruby]+=" ${name%_test}" ;;
		clients/python/tests/celery_broker/test_*.py) chosen[celery]+=" $name.py" ;;
		clients/python/tests/django_project/tests/test_*.py) chosen[django]+=" tests.$name" ;;
		clients/python/tests/test_*.py | clients/python/tests/*/test_*.py) chosen[python]+=" ${file#clients/python/}" ;;
		*.md) ;;
		test/* | clients/*/test*/*) say "check_changed.sh: $file is a helper; to repeat tests that use it, name them" ;;
	esac
done <<<"$files"
[ ${#chosen[@]} -gt 0 ] || { say "no test has changed" && exit; }

run_tests() {
	local served=(tools/unsteady.sh tools/with_program.sh tools/with_server.sh)
	# shellcheck disable=SC2086 # a list
	case $1 in
		server) TESTS=$2 tools/unsteady.sh tools/check.sh ;;
		suites) SUITES="build $2" tools/unsteady.sh tools/check.sh ;;
		program) counted tools/unsteady.sh test/cli/run.sh $2 ;;
		python) TESTS=$2 counted "${served[@]}" test/clients/python.sh test-current ;;
		*) TESTS=$2 counted "${served[@]}" "test/clients/$1.sh" test ;;
	esac
}

unset SUITES TESTS
tools/need.sh test
[[ $files != *_test.js* ]] || { tools/need.sh browser && tools/need_pages.sh; }
mk -s
tools/with_program.sh true
for ((round = 1; round <= TIMES && parts_failed == 0; round++)); do
	for runner in "${!chosen[@]}"; do SEED=$round part "$runner, round $round" run_tests "$runner" "${chosen[$runner]}"; done
done
parts_report
