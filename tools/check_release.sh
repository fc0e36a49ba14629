#!/usr/bin/env bash
# check_release.sh: what must pass before a release, beyond CI. It needs root for the fresh systems. Each part should take less than an hour;
# PARTS="17 packages" selects from:
#
#   15 16 17 18 19   the suites that depend on the server; newer versions restore the dumps of older ones (tools/versions.sh)
#   trixie           the libraries, the pages and the alerts on Debian 13
#   assert           make check-assert without tap_more, with a new session for each statement of the TAP tests
#   assert_more      the same for tap_more
#   sanitizers       a second compiler, also for the newest server, and the unit tests, the program and its pages in Chromium with sanitizers
#   repeats          CI's tests in other settings: not preloaded, pooled, the oldest dependencies, packages, the last release's guide
#   conformance      all workers in all scenarios, directly and pooled
#   faults           the bad day, the upgrade day, and Celery's day
#   orders           the guide's order, failovers and failing job types, in each language
#   mixed_hour       mixed load on stock settings
#   tidy             clang-tidy, with a deeper analysis than in CI
#   states           half-equipped machines (tools/states.sh)
#   packages         the packages, their upgrade, the archive, git and the Dockerfile (test/package/run.sh)
#   release          the files of "make release"
#   cross            ARM and macOS (tools/cross.sh)
#   readme           README.md typed on a fresh system (test/docs/typed.sh)
#   on_call          incidents and their alerts, in real minutes (test/monitoring/on_call.py)
#
# The output is that of tools/parts.sh. A part that cannot run here has failed.
. "$(dirname "$0")/env.sh"
cd "$TOP"
. tools/parts.sh
. tools/check/suites.sh

known="15 16 17 18 19 trixie assert assert_more sanitizers repeats conformance faults orders mixed_hour tidy states packages release cross readme on_call"
for name in ${PARTS:-}; do [[ " $known " == *" $name "* ]] || die "no such part: $name; there are: $known"; done
chosen=${PARTS:-$known}

# What narrows a run down must not reach the parts, nor the choice of this machine's server.
unset PARTS SUITES TESTS WITHOUT MAKEFLAGS MFLAGS MAKELEVEL PG_CONFIG PG_MAJOR
mkdir -p build
[ "$(id -u)" != 0 ] || tools/need.sh versions all python lintian cross release || true

of_servers="build symbols regress regress_hotlist isolation isolation_hotlist tap tap_more tap_long tap_release cli docs docs_pooled client_python conformance exports soak"
of_systems="build unit cli_more pages monitoring conformance_more client_python_more client_celery client_django client_node client_ruby client_go"

on_version() { env CLI_SANITIZE=no QUEEN_DUMPS=build/versions/dumps SUITES="$2" tools/versions.sh "$1"; }
with_assertions() { QUEEN_FRESH_SESSIONS=1 SUITES="build $*" tools/check_assert.sh; }
suites() { CI=true WERROR=1 SUITES="build $*" tools/check.sh; }

for name in $chosen; do
	case $name in
		1?) part "PostgreSQL $name" on_version "$name" "$of_servers" ;;
		trixie) CI=true part "Debian 13" on_version 17 "$of_systems" ;;
		assert) part "a server with assertions" with_assertions regress isolation regress_hotlist isolation_hotlist tap tap_long tap_release ;;
		assert_more) part "assertions, the other TAP tests" with_assertions tap_more ;;
		sanitizers)
			part sanitizers suites "${release_suites[$name]}" cli_more
			part "clang++ for PostgreSQL 19" env CXX=clang++ tools/versions.sh --build 19
			;;
		tidy) part "clang-tidy" suites tidy ;;
		states) part "half-equipped machines" tools/states.sh ;;
		packages) part "packages, upgrade, image" test/package/run.sh package upgrade archive git program image ;;
		release) part "the release's files" test/package/run.sh release ;;
		cross) part "ARM and macOS" tools/cross.sh ;;
		readme) part "the README, typed" test/docs/typed.sh ;;
		on_call) part "incidents and their alerts" tools/with_program.sh tools/with_server.sh test/monitoring/on_call.py ;;
		*) part "$name" suites "${release_suites[$name]}" ;;
	esac
done
parts_report
