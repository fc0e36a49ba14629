#!/usr/bin/env bash
# check_assert.sh: the regression, isolation and TAP tests, preloaded too, on a PostgreSQL with assertions (tools/assert_server.sh).
#
# SUITES, TESTS and the other options of tools/check.sh select. VALGRIND=1 runs the servers under valgrind, some fifty times
# slower. It works in a copy of the checkout, build/assert, so that the objects for the usual server stay as they are.
. "$(dirname "$0")/env.sh"

copy=$TOP/build/assert
PG_CONFIG=$("$TOP/tools/assert_server.sh")
mkdir -p "$copy/build"
find "$copy" -mindepth 1 -maxdepth 1 ! -name build -exec rm -rf {} +
copy_checkout "$copy"
[ ! -d "$TOP/build/unpacked" ] || [ -e "$copy/build/unpacked" ] || cp -a "$TOP/build/unpacked" "$copy/build/"

[ -n "${SUITES:-}${TESTS:-}" ] || export SUITES="build regress isolation regress_hotlist isolation_hotlist tap tap_more tap_long tap_release"
if [ -n "${VALGRIND:-}" ]; then
	export PG_TEST_TIMEOUT_DEFAULT=${PG_TEST_TIMEOUT_DEFAULT:-1800} SUITE_TIMEOUT=${SUITE_TIMEOUT:-86400} PROVE_JOBS=${PROVE_JOBS:-$JOBS}
	export PGCTLTIMEOUT=$PG_TEST_TIMEOUT_DEFAULT PGISOLATIONTIMEOUT=$PG_TEST_TIMEOUT_DEFAULT LANES=${LANES:-1}
fi
export PG_CXXFLAGS=-O1 # compiles in two thirds of the time, and gives better backtraces
say "check_assert.sh: paths below are those in build/assert"
exec "$copy/tools/check.sh"
