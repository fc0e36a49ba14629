#!/usr/bin/env bash
# run.sh [NAME…]: the tests of the program queen, test/cli/NAME_test.py or NAME_test.js; all without a name.
#
# Each file gets a server of its own from tools/with_server.sh, and finds the program in PATH. Prints "ok …" and "not ok …".
# ONLY=text runs the tests whose titles contain it. CLI_TESTS names another folder for the Python files.
. "$(dirname "$0")/../../tools/env.sh"
cd "$TOP"

[ -n "${QUEEN_PROGRAM:-}" ] || exec tools/with_program.sh test/cli/run.sh "$@"
mk -s
[ $# -gt 0 ] || mapfile -t all < <(names test/cli/*_test.py test/cli/*_test.js | sed 's/_test$//')

run_file() {
	local file=${CLI_TESTS:-test/cli}/$1_test.py program=(/usr/bin/python3 -B) settings=(-c fsync=off -c queen.collect_interval=1s) output rc=0
	[ -e "$file" ] || file=test/cli/$1_test.js program=(node)
	[ "$1" != metrics ] || settings+=(-c shared_buffers=256MB) # it needs more job types than a stock server counts
	output=$(tools/with_server.sh "${settings[@]}" "${program[@]}" "$file" 2>&1) || rc=1
	[ -n "${ONLY:-}" ] || grep -qE '^(not )?ok ' <<<"$output" || rc=1 output+=$'\n'"no test has run"
	[ "$rc" = 0 ] || grep -q '^not ok ' <<<"$output" || output+=$'\n'"not ok $file"
	echo "$output"
	return "$rc"
}
export -f run_file
export NODE_PATH=${NODE_PATH:-$TOP/build/npm-pages/node_modules}
printf '%s\n' "$@" "${all[@]}" | xargs -P "$JOBS" -I{} bash -c 'run_file {}'
