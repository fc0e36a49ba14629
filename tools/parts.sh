# parts.sh: runs the parts of a long job and adds up their results; to be sourced.
#
#   part NAME COMMAND…   shows its output and counts its last line "N passed, N failed". A part without that line has failed.
#   parts_report         prints a table of the parts and their suites, the skips, the failures and the total, and returns the verdict
#   counted COMMAND…     for a command that prints "ok …" and "not ok …" lines: adds the last line
#
# The only skip that is no failure is a line with "SKIPPED, not available: WHAT", for what this machine cannot get.
# A command that can do nothing at all prints that line and exits with 77. That is a failure too, unless the caller has set
# parts_optional: a release is not tested by a matrix with holes.
# shellcheck shell=bash

parts_optional='' parts_passed=0 parts_failed=0 parts_table='' parts_faults='' parts_skips=''

# The most telling lines of a failed part's log: its own summary, else its failed tests, else its end.
part_faults() {
	sed -n '/^Failed:$/,/^[0-9]* passed, /{//d; /./p;}' "$1" | grep . || grep -A 3 '^not ok' "$1" || tail -n 5 "$1"
}

part() {
	local name=$1 start=$SECONDS passed=0 failed=1 rc log result skips forbidden suites
	shift
	log=$(mktemp)
	echo "######## $name"
	if (set -o pipefail && "$@" 2>&1 | tee "$log"); then rc=0; else rc=$?; fi

	result=$(grep -aE '^[0-9]+ passed, [0-9]+ failed$' "$log" | tail -n 1) || true
	[ -z "$result" ] || read -r passed _ failed _ <<<"$result"
	skips=$(grep -ao 'SKIPPED, not available: .*' "$log") || true
	forbidden=$(grep -a SKIPPED "$log" | grep -av 'SKIPPED, not available: ') || true
	if [ -n "$parts_optional" ] && [ "$rc" = 77 ] && [ -n "$skips" ] && [ -z "$result" ]; then failed=0 rc=0; fi
	if [ "$failed" = 0 ] && { [ "$rc" != 0 ] || [ -n "$forbidden" ]; }; then failed=1; fi

	parts_passed=$((parts_passed + passed)) parts_failed=$((parts_failed + failed))
	parts_table+=$(printf '%-34s %5d passed, %3d failed %6d s' "$name" "$passed" "$failed" "$((SECONDS - start))")$'\n'
	suites=$(awk '/^[a-z_]+ +[0-9]+ passed, .* s of CPU$/ { printf "    %-30s%s\n", $1, substr($0, 21) }' "$log")
	parts_table+=${suites:+$suites$'\n'}
	[ -z "$skips" ] || parts_skips+=$skips$'\n'
	[ "$failed" = 0 ] || parts_faults+=$name$'\n'${forbidden:+$forbidden$'\n'}$(part_faults "$log" | sed -n '1,60s/^/    /p')$'\n'
	rm -f "$log"
}

parts_report() {
	echo
	printf '%s' "$parts_table"
	echo "$((SECONDS / 60)) minutes in all"
	printf '%s' "$parts_skips" | sort -u
	echo
	[ -z "$parts_faults" ] || printf 'Failed:\n%s\n' "$parts_faults"
	echo "$parts_passed passed, $parts_failed failed"
	[ "$parts_failed" = 0 ] && [ "$parts_passed$parts_optional" != 0 ] # a job that did nothing has not passed
}

counted() (
	set -o pipefail
	{ "$@" 2>&1 || echo "not ok $1 ended with status $?"; } | {
		passed=0 failed=0
		while IFS= read -r line; do
			printf '%s\n' "$line"
			case $line in 'ok '*) passed=$((passed + 1)) ;; 'not ok '*) failed=$((failed + 1)) ;; esac
		done
		echo "$passed passed, $failed failed"
		[ "$failed" = 0 ]
	}
)
