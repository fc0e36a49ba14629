#!/usr/bin/env bash
# check.sh [--all | --rest | --list]: builds queen and runs its tests, each suite counted. The last line is "N passed, N failed";
# the exit status says the same.
#
#   (no option)            what shows that queen works here: the suites and files of the tier quick
#   --rest                 all the others
#   --all                  both
#   --list                 prints the suites (tools/check/suites.sh)
#   SUITES="regress tap"   only these suites
#   WITHOUT="tidy soak"    all that the option selects, except these
#   TESTS="push 001_crash" only these tests: names in test/sql, test/specs or test/t, where the number is enough; alone, it picks
#                          the suites too. A name that selects no test is an error.
#   LANES=2                suites with servers at a time (3 in the tier quick); those without run beside, at a low priority
#   CLI_SANITIZE=no        cli_more and pages use the program without sanitizers, which is faster
#   VALGRIND=1             the servers of the regression, isolation and TAP tests run under valgrind (tools/check_assert.sh);
#                          VALGRIND_OPTS=--track-origins=yes says more about a fault
#   FUZZ_SECONDS=20        how long to fuzz              PROVE_JOBS=2   TAP files at a time; by default, one for each core
#   SOAK_SECONDS=30        how long to soak              SEED=1         what the soak draws from (tools/soak.sh)
#   SUITE_TIMEOUT=3300     seconds until a suite with servers is stopped and has failed
#   KEEP=1                 keep the temporary directory that the servers ran in
#   QUEEN_DUMPS=DIR        021_dump leaves its dump in DIR/MAJOR, and restores those of older versions that are there
#
# Afterwards build/check has the output of each suite, and the servers' logs and diffs. CONTRIBUTING.md says where tests lie.
. "$(dirname "$0")/env.sh"
cd "$TOP"
. tools/check/suites.sh
. tools/check/select.sh
. tools/check/servers.sh
. tools/check/report.sh

[ "${1:-}" != --list ] || { list_suites && exit; }
for setting in LANES PROVE_JOBS; do
	[[ ${!setting:-1} =~ ^[1-9][0-9]*$ ]] || die "$setting must be a positive number, not \"${!setting}\""
done
[[ ${SUITE_TIMEOUT:-0} =~ ^[0-9.]+[smhd]?$ ]] || die "SUITE_TIMEOUT must be a number of seconds, not \"$SUITE_TIMEOUT\""
select_suites "${1:-}"
with_servers=() without_servers=() sets=(build)
for suite in "${suites[@]}"; do
	read -ra needs <<<"$(needs_of "$suite")"
	sets+=("${needs[@]}")
	if has_servers "$suite"; then with_servers+=("$suite"); elif [ "$suite" != build ]; then without_servers+=("$suite"); fi
done
export CHECK_ALONE=$((${#with_servers[@]} + ${#without_servers[@]} <= 1))

# Installing leaves a core idle, so the build begins as soon as it can. Whoever cannot install is told of all packages at once.
if [ "$(id -u)" = 0 ] || sudo -n true 2>/dev/null; then tools/need.sh build; else tools/need.sh "${sets[@]}"; fi
started=$SECONDS

# No child inherits the lock, since one that lingers would block the next run.
mkdir -p build && exec {lock}>"$out.lock"
flock -n "$lock" || die "tests are already running in this checkout"
rm -rf "$out"
mkdir -p "$out"
make_run_directory
lanes=()
finish() {
	trap - EXIT
	for pid in "${lanes[@]}"; do kill -- "-$pid" 2>/dev/null || true; done
	flock -w 60 "$run" true || true # until the suites have stopped their servers
	remove_run_directory
}
trap finish EXIT
trap 'exit 130' INT TERM HUP

# start NICENESS COUNT SUITE…: runs COUNT of them at a time, in a process group of their own, to be stopped as one
start() {
	set -m
	nice -n "$1" xargs -r -n 1 -P "$2" tools/check/run_suite.sh <<<"${*:3}" {lock}>&- &
	lanes+=($!)
	set +m
}
await() {
	wait "${lanes[@]}" || true # a suite that has left no result has failed
	lanes=()
}

[ "${suites[0]}" != build ] || start 0 1 build
tools/need.sh "${sets[@]}" {lock}>&-
await
if [ "${suites[0]}" = build ] && ! has_succeeded build; then
	suites=(build)
elif [ ${#with_servers[@]} -gt 0 ] && ! make_templates; then
	say "the servers cannot be set up, so no suite has run"
else
	[ "$CHECK_TIERS" != quick ] || : "${LANES:=3}" # most of its suites keep less than one core busy
	start 0 "${LANES:-2}" "${with_servers[@]}"
	start 10 1 "${without_servers[@]}"
	await
fi

collect_logs
for suite in "${suites[@]}"; do judge_suite "$suite"; done
judge_server_logs
print_summary $((SECONDS - started))
