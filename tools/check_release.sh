#!/usr/bin/env bash
# check_release.sh: what must pass before a release, beyond CI. It takes hours, and needs root for the fresh systems.
# PARTS="17 packages" selects from:
#
#   15 16 17 18 19   the suites that depend on the server; newer versions restore the dumps of older ones (tools/versions.sh)
#   tidy             clang-tidy, with a deeper analysis than in CI
#   repeats          the suites that CI leaves out, because they repeat others in another setting, and the program with sanitizers
#   assert           make check-assert, with a new session for each statement of the TAP tests
#   states           half-equipped machines (tools/states.sh)
#   packages         the packages, upgrades, the archive, git, the Dockerfile, and the files of "make release" (test/package/run.sh)
#   cross            ARM and macOS (tools/cross.sh)
#   readme           README.md typed on a fresh system (test/docs/typed.sh)
#   on_call          incidents and their alerts, in real minutes (test/monitoring/on_call.py)
#
# The output is that of tools/parts.sh. A part that cannot run here has failed.
. "$(dirname "$0")/env.sh"
cd "$TOP"
. tools/parts.sh
. tools/beside.sh
. tools/check/suites.sh

versions="15 16 17 18 19" others="assert packages cross readme states tidy repeats on_call"
known="$versions $others"
for name in ${PARTS:-}; do [[ " $known " == *" $name "* ]] || die "no such part: $name; there are: $known"; done
chosen=${PARTS:-$known}

# What narrows a run down must not reach the parts, nor the choice of this machine's server.
unset PARTS SUITES TESTS WITHOUT MAKEFLAGS MFLAGS MAKELEVEL PG_CONFIG PG_MAJOR
dumps=build/versions/dumps
rm -rf "$dumps"
mkdir -p build
[ "$(id -u)" != 0 ] || tools/need.sh versions all python lintian cross release || true # now, so that the parts do not compete for apt

# These take long and hardly depend on the server. They run on Debian 12, in CI or as repeats, and on Debian 13, which has PostgreSQL 17.
once="unit pages clients_more clients_package conformance_more conformance_pooled conformance_all bad_day troubles celery_day mixed_hour short_day orders orders_pooled slips failover monitoring failing_type"
# These take the last release from git's history, which fresh systems lack. They run on Debian 12 only.
with_history="upgrade_day compatibility_more compatibility_all released_tests"

on_version() {
	local scope
	case $1 in
		# CI installs the languages of all examples. The long suites mostly wait, one of them for an hour.
		17) scope=(CI=true LANES=3 VERSION_TIMEOUT=14400 "WITHOUT=$with_history") ;;
		"${versions##* }") scope=(CI= "WITHOUT=$once $with_history") ;;
		*) scope=(CI= "WITHOUT=$once $with_history cli_more") ;;
	esac
	env "${scope[@]}" CLI_SANITIZE=no QUEEN_DUMPS="$dumps" tools/versions.sh "$1"
}

# run_chosen NAMES
run_chosen() {
	for name in $1; do
		[[ " $chosen " == *" $name "* ]] || continue
		case $name in
			tidy) part "clang-tidy" env SUITES=tidy tools/check.sh ;;
			repeats) part "what CI leaves out" env CI=true WERROR=1 SUITES="build cli_more pages $repeated_suites" tools/check.sh ;;
			assert) part "a server with assertions" env QUEEN_FRESH_SESSIONS=1 make --no-print-directory check-assert ;;
			states) part "half-equipped machines" tools/states.sh ;;
			packages) part "packages, upgrades, image, release" test/package/run.sh all ;;
			cross) part "ARM and macOS" tools/cross.sh ;;
			readme) part "the README, typed" test/docs/typed.sh ;;
			on_call) part "incidents and their alerts" tools/with_program.sh tools/with_server.sh test/monitoring/on_call.py ;;
			*) part "PostgreSQL $name" on_version "$name" ;;
		esac
	done
}
run_others() { { run_chosen "$others" && parts_report; } | tee build/release.log; }

if [ "$chosen" = "$known" ]; then
	beside others run_others
	run_chosen "$versions"
	join others "the others (build/release.log)"
else
	run_chosen "$known"
fi
parts_report
