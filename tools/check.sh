#!/usr/bin/env bash
# check.sh [--all | --rest]: builds queen and runs its tests, each suite counted. The last line is "N passed, N failed"; the exit
# status says the same.
#
#   (no option)            what shows that queen works here: build regress tap cli docs clients conformance, and the main tests of isolation
#   --rest                 what developers and CI run besides: unit tests, linters, a second compiler, sanitizers, fuzzing, second passes, the soak
#   --all                  both
#   SUITES="regress tap"   only these of: lint python javascript clients_lint clang build symbols tidy unit model asan tsan fuzz regress isolation
#                          regress_hotlist isolation_hotlist tap tap_more tap_long cli cli_more pages docs clients conformance clients_more
#                          conformance_more docs_pooled conformance_pooled clients_package monitoring soak
#   WITHOUT="tidy soak"    all that the option selects, except these
#   CLI_SANITIZE=no        cli_more and pages use the program without sanitizers, which is faster
#   TESTS="push 001_crash" only these tests: names in test/sql, test/specs or test/t, where the number is enough; alone, it picks
#                          the suites too. A name that selects no test is an error.
#   VALGRIND=1             the servers of the regression, isolation and TAP tests run under valgrind (tools/check_assert.sh);
#                          VALGRIND_OPTS=--track-origins=yes says more about a fault
#   FUZZ_SECONDS=20        how long to fuzz              PROVE_JOBS=4   TAP files at a time
#   SOAK_SECONDS=30        how long to soak              SEED=1         what the soak draws from (tools/soak.sh)
#   SUITE_TIMEOUT=2400     seconds until a suite of the server is stopped and has failed
#   KEEP=1                 keep the temporary directory that the servers ran in
#   QUEEN_DUMPS=DIR        021_dump leaves its dump in DIR/MAJOR, and restores those of older versions that are there
#
# On a Debian other than 12 everything runs but what clang-format and clang-tidy 14 judge: another version's findings are not
# ours (the last lines say so). One expected/NAME.out serves all versions of the server: a
# test prints nothing that differs between them.
#
# Servers run as an unprivileged user (tools/as_user.sh) in a temporary directory with a short path, on a relocated copy
# of PostgreSQL (tools/tree.sh) and a copy of test/, so neither the system's server is touched nor must that user be able
# to read the checkout. What they leave (logs, diffs) is in build/check afterwards. Whatever the tests say, a server log
# that tells of a crash fails the run.
#
# A test may be skipped only with the reason "not available: WHAT": what it needs cannot be installed, or this version of the server
# lacks it. The last lines list those. Any other skip is a failure.
#
# Where tests lie: test/sql/NAME.sql with expected/NAME.out; test/specs/NAME.spec with expected/NAME.out (as
# pg_isolation_regress wants it, so the names of both differ); test/t/NNN_name.pl; test/unit; test/cli; test/docs; test/modules/queen_test.
# Order and groups: test/regress.schedule and test/isolation.schedule in pg_regress's format, else by name, one by one.
# Settings of the regress and isolation servers: test/regress.conf; the same tests run once more, as regress_hotlist and
# isolation_hotlist, with test/hotlist.conf added: no result may depend on where candidates come from. TAP tests make their own servers.
. "$(dirname "$0")/env.sh"
cd "$TOP"

known="lint python javascript clients_lint clang build symbols tidy unit model asan tsan fuzz regress isolation regress_hotlist isolation_hotlist tap tap_more tap_long cli cli_more pages docs clients conformance clients_more conformance_more docs_pooled conformance_pooled clients_package monitoring soak"
quick="build regress tap cli docs clients conformance" main_specs=
libraries="python celery django node ruby"
# The names that version 1.1 had for the conformance suites go on working.
for v in SUITES WITHOUT; do
	[ -z "${!v:-}" ] || declare "$v=$(sed -E 's/\bexamples_pooled\b/conformance_pooled/; s/\bexamples\b/conformance conformance_more/' <<<"${!v}")"
done
case ${1:-} in
	'')
		chosen="$quick isolation"
		# Each permutation creates the extension, so all of them would take a fifth of the time.
		[ -n "${SUITES:-}${TESTS:-}" ] || main_specs="iso_push_order iso_pop iso_lease iso_job_keys"
		;;
	--all) chosen=$known ;;
	--rest) chosen=build && for s in $known; do case " $quick " in *" $s "*) ;; *) chosen+=" $s" ;; esac; done ;;
	*) die "usage: tools/check.sh [--all | --rest]" ;;
esac
chosen=$(for s in $chosen; do [[ " ${WITHOUT:-} " == *" $s "* ]] || printf '%s ' "$s"; done)

# what a suite is, for whoever waits for it
about() {
	case $1 in
		lint) say "rules of the sources' text" ;;
		python) say "linter and type checker of the Python files" ;;
		javascript) say "linter of the pages' script and tests" ;;
		clang) say "the extension built by clang++" ;;
		build) say "the extension built for PostgreSQL $PG_MAJOR" ;;
		symbols) say "what the library exports and needs" ;;
		tidy) say "clang-tidy" ;;
		unit) say "the parts that need no server" ;;
		model) say "the hot-list and dedup keys against their models" ;;
		asan | tsan) say "the same with a sanitizer" ;;
		fuzz) say "the reader of segments, fed with damaged ones" ;;
		regress) say "every SQL function" ;;
		isolation) say "sessions that meet, in each order" ;;
		*_hotlist) say "the same with queen preloaded" ;;
		tap) say "crashes, standbys, workers, dumps, updates, clients that die" ;;
		tap_more) say "the same in more detail" ;;
		tap_long) say "load, and what takes its time" ;;
		cli) say "the program queen: working, and acting through its pages" ;;
		cli_more) say "all its commands" ;;
		pages) say "the pages of queen ui, in Chromium" ;;
		docs) say "the examples of the manual" ;;
		clients) say "the library for Python" ;;
		clients_more) say "the libraries for Node and Rails, Celery, Django, and the newest Python" ;;
		clients_lint) say "linters and type checkers of the libraries" ;;
		clients_package) say "the libraries' packages, installed into empty projects" ;;
		conformance) say "queen work and Python's worker, killed and disconnected" ;;
		conformance_more) say "the same for all other workers" ;;
		docs_pooled) say "the examples of the manual, through a pooler" ;;
		conformance_pooled) say "all workers, through a pooler" ;;
		monitoring) say "dashboard and alerts, asked of a real Prometheus" ;;
		soak) say "random load with crashes, checked against a model" ;;
	esac
}

# selects WORD NAME: does this word of TESTS mean that test?
selects() {
	local word=${1##*/}
	[[ ${word%.*} == "$2" || ($word == [0-9][0-9][0-9] && $2 == "$word"_*) ]]
}

# picked FILES…: the names of those files that TESTS asks for
picked() {
	local n word
	for n in $(names "$@"); do
		for word in ${TESTS:-$n}; do
			! selects "$word" "$n" || { say "$n" && break; }
		done
	done
}

# These take longest and begin first, so that none of them is left alone at the end.
first="082 084 085 080 040 042 021 045 014 060 034 035"
# These are for developers: half of all TAP tests' time.
long="003 005 011 012 013 030 041 050 051 052 061 062 063 065 066 081 082 084 085 086 087 088 111"
# These would make "make check" too slow, but depend on the version of PostgreSQL.
more="007 008 009 010 014 015 016 017 018 021 031 032 033 034 035 040 042 043 048 049 060 064 072 073 080 083 091 092 093 100 101 102 110 120 121 122 123 124 130 131 132 133 140 150 152 154 156 158 160 162 163 164 165 166 168 170 172 174 179 181 184 186 187 188 189"
tap_files() { # SUITE
	local f is n
	for f in $({ for n in $first; do printf '%s\n' test/t/"$n"_*.pl; done; printf '%s\n' test/t/*.pl; } | awk '!seen[$0]++'); do
		is=tap
		case " $long " in *" $(basename "$f" | cut -c1-3) "*) is=tap_long ;; esac
		case " $more " in *" $(basename "$f" | cut -c1-3) "*) is=tap_more ;; esac
		[ "$is" != "$1" ] || say "$f"
	done
}

# files_of SUITE: its tests, if they can be chosen by name
files_of() {
	case $1 in
		regress*) printf '%s\n' test/sql/*.sql ;;
		isolation*) printf '%s\n' test/specs/*.spec ;;
		tap*) tap_files "$1" ;;
	esac
}

if [ -n "${TESTS:-}" ] && [ -z "${SUITES:-}" ]; then
	SUITES=build
	for s in $known; do
		# shellcheck disable=SC2046 # a list
		[ -z "$(picked $(files_of "$s"))" ] || SUITES+=" $s"
	done
fi
: "${SUITES:=$chosen}"
suites=
for s in $known; do
	case " $SUITES " in *" $s "*) suites+=" $s" ;; esac
done
for s in $SUITES; do
	case " $suites " in *" $s "*) ;; *) die "no such suite: $s" ;; esac
done
for word in ${TESTS:-}; do
	# shellcheck disable=SC2046 # a list
	[ -n "$(TESTS=$word picked $(for s in $suites; do files_of "$s"; done))" ] ||
		die "TESTS: \"$word\" names no test in test/sql, test/specs or test/t that belongs to the chosen suites"
done

sets=build skips=''
case $suites in *lint* | *tidy* | *python* | *monitoring*) sets+=" lint" ;; esac
case $suites in *unit* | *model* | *tap* | *cli* | *pages* | *monitoring*) sets+=" test" ;; esac
case $suites in *clang* | *cli_more* | *pages* | *asan* | *tsan* | *fuzz*) sets+=" sanitizers" ;; esac
case $suites in *docs* | *clients* | *conformance*) sets+=" docs" ;; esac
case $suites in *pages*) sets+=" browser" ;; *javascript*) sets+=" npm" ;; esac
case ${CI:+$suites} in *docs*) sets+=" examples" ;; esac # a user's machine tests the languages that it has
case $suites in *clients*) sets+=" python" ;; esac
case $suites in *tap_long*) sets+=" network" ;; esac
case $suites in *clients_* | *conformance_*) sets+=" celery gem npm" ;; esac
case $suites in *conformance_*) sets+=" examples" ;; esac
# shellcheck disable=SC2086 # a list
tools/need.sh $sets
started=$SECONDS

# ---- the directory that servers run in ----

out=$TOP/build/check
rm -rf "$out"
mkdir -p "$out"
run=$(mktemp -d "${TMPDIR:-/tmp}/queen.XXXXXX")
chmod 755 "$run"
mkdir "$run/out"
[ "$(id -u)" != 0 ] || chown "$(tools/as_user.sh --name)" "$run/out"
bin=
declare -A beside_pids=()

stop_servers() { # those that a test that was cut short has left
	local f
	find "$run/out" -name postmaster.pid 2>/dev/null | while read -r f; do
		kill -QUIT "$(head -n 1 "$f")" 2>/dev/null || true
	done
}
collect() {
	stop_servers
	(cd "$run/out" && find . -type f \( -name '*.log' -o -name 'regression.*' -o -path '*/results/*' -o -name 'regress_log_*' \) \
		-exec cp --parents -t "$out" {} + 2>/dev/null) || true
}
finish() {
	trap - EXIT
	for pid in "${beside_pids[@]}"; do kill -- "-$pid" 2>/dev/null || true; done
	collect
	if [ -n "${KEEP:-}" ]; then say "kept: $run"; else rm -rf "$run"; fi
}
trap finish EXIT
trap 'exit 130' INT TERM

as=$TOP/tools/as_user.sh
# The copy's postgres becomes a script. What initdb runs is none of ours, and would take minutes.
under_valgrind() {
	local suppressions
	suppressions=$(pg --bindir)/../valgrind.supp
	[ -e "$suppressions" ] || die "VALGRIND needs the server of \"make check-assert\""
	mv "$bin/postgres" "$bin/postgres.real"
	cat >"$bin/postgres" <<-SCRIPT
		#!/bin/sh
		case " \$* " in *" --boot "* | *" --single "* | *" --check "* | *" -V "* | *" -C "*) exec "$bin/postgres.real" "\$@" ;; esac
		exec valgrind --quiet --leak-check=no --num-callers=30 ${VALGRIND_OPTS:---keep-stacktraces=none} --suppressions="$suppressions" --vgdb=no \\
			--error-markers=VALGRINDERROR-BEGIN,VALGRINDERROR-END "$bin/postgres.real" "\$@"
	SCRIPT
	chmod 755 "$bin/postgres"
}
tree() { # built once, when the first suite needs it; the test files go along
	[ -f "$run/bin" ] || { tools/tree.sh "$run/tree" >"$run/bin.tmp" && mkdir -p "$run/src" && cp -RL test docs "$run/src/" && chmod -R a+rX "$run/src" && mv "$run/bin.tmp" "$run/bin"; }
	bin=$(cat "$run/bin")
	[ -z "${VALGRIND:-}" ] || [ -e "$bin/postgres.real" ] || under_valgrind
	[ "$(id -u)" != 0 ] || chown "$("$as" --name)" "$run/tree$(pg --sharedir)/extension" # 020_upgrade adds scripts of its own
	pgxs=$(cd "$(dirname "$(pg --pgxs)")/.." && pwd)
	export RUN_PATH=$bin RUN_HOME=$run/out
	export PGISOLATIONTIMEOUT=${PGISOLATIONTIMEOUT:-180} # seconds for one step; only a hang should reach it
}
# as_server_user DIR COMMAND…: as the servers' user, in DIR, not longer than SUITE_TIMEOUT
as_server_user() {
	local dir=$1
	shift
	(cd "$dir" && exec timeout --kill-after=30 "${SUITE_TIMEOUT:-2400}" "$as" "$@")
}

# ---- the suites: each prints, and returns zero if all is well ----

suite_lint() { tools/lint.sh; }
suite_python() { tools/lint_python.sh; }
suite_javascript() { tools/lint_javascript.sh; }
suite_tidy() { tools/tidy.sh; }
suite_clang() { CXX=clang++ mk -s "${unoptimized[@]}" && say "ok clang++ builds"; }
suite_build() { mk -s && say "ok $(head -c 60 build/flags | cut -d' ' -f1) builds"; }
suite_symbols() { tools/symbols.sh; }

unit() { mk -s -C test/unit "$@"; }
suite_unit() { unit check MODELS=no; }
suite_model() { unit check FILTER='HotlistModel*:KeyModel*'; }
suite_asan() { unit check-asan; }
# The thread sanitizer of clang 14 cannot map its shadow where the kernel randomises more bits than it knows.
suite_tsan() { if setarch -R true 2>/dev/null; then MK_WRAP="setarch -R" unit check-tsan; else unit check-tsan; fi; }
suite_fuzz() { unit fuzz "SECONDS=${FUZZ_SECONDS:-20}" && say "ok fuzz"; }

# pg_regress_suite PROGRAM SUITE FILES…
pg_regress_suite() {
	local program=$1 suite=$2 kind=${2%_hotlist} conf=("--temp-config=$run/src/test/regress.conf") tests
	shift 2
	tests=$(picked "$@")
	[ -n "$tests" ] || { say "none of TESTS is here"; return 0; }
	tree
	[ "$suite" = "$kind" ] || conf+=("--temp-config=$run/src/test/hotlist.conf")
	# shellcheck disable=SC2086 # a list
	if [ -z "${TESTS:-}" ] && [ -f "test/$kind.schedule" ]; then set -- "--schedule=$run/src/test/$kind.schedule"; else set -- $tests; fi
	local dir=$run/out/$suite rc=0
	as_server_user "$run/out" mkdir -p "$dir"
	as_server_user "$dir" "$pgxs/test/$program" --bindir="$bin" --inputdir="$run/src/test" --outputdir="$dir" \
		--temp-instance="$dir/instance" --no-locale --encoding=UTF8 "${conf[@]}" "$@" || rc=$?
	[ "$rc" = 0 ] || head -n 500 "$dir/regression.diffs" 2>/dev/null || tail -n 50 "$dir"/log/*.log 2>/dev/null || true
	return "$rc"
}
suite_regress() { pg_regress_suite regress/pg_regress regress test/sql/*.sql; }
suite_isolation() { TESTS=${TESTS:-$main_specs} pg_regress_suite isolation/pg_isolation_regress isolation test/specs/*.spec; }
suite_regress_hotlist() { pg_regress_suite regress/pg_regress regress_hotlist test/sql/*.sql; }
suite_isolation_hotlist() { pg_regress_suite isolation/pg_isolation_regress isolation_hotlist test/specs/*.spec; }

# tap SUITE FILE…: those of them that TESTS asks for
tap() {
	local tests dir=$run/out/$1 rc=0
	shift
	tests=$(picked "$@")
	[ -n "$tests" ] || { say "none of TESTS is here"; return 0; }
	tree
	as_server_user "$run/out" mkdir -p "$dir"
	local perl=$pgxs/test/perl # a build without TAP tests has none; Debian's of another version serve as well
	[ -d "$perl" ] || perl=$(find /usr/lib/postgresql/*/lib/pgxs/src/test/perl -maxdepth 0 | sort -V | tail -n 1)
	export TESTDIR=$dir TESTLOGDIR=$dir/tmp_check/log TESTDATADIR=$dir/tmp_check top_builddir=$dir
	export PG_REGRESS=$pgxs/test/regress/pg_regress PG_TEST_PORT_DIR=$dir/portlock
	local exporter=build/unpacked/usr/bin/prometheus-postgres-exporter # not there where there is no Debian
	[ ! -x "$exporter" ] || { cp "$exporter" "$run/" && export QUEEN_EXPORTER=$run/${exporter##*/}; }
	local pooler=build/unpacked/usr/sbin/pgbouncer
	[ ! -x "$pooler" ] || { cp "$pooler" "$run/" && export QUEEN_PGBOUNCER=$run/${pooler##*/}; }
	local dumps=${QUEEN_DUMPS:-}
	if [ -n "$dumps" ] && [[ $tests =~ _dump ]]; then
		mkdir -p "$dumps"
		rm -rf "${dumps:?}/$PG_MAJOR"
		as_server_user "$run/out" mkdir dumps
		cp -R "$dumps/." "$run/out/dumps"
		export QUEEN_DUMPS=$run/out/dumps
	fi
	# shellcheck disable=SC2046,SC2086 # lists
	as_server_user "$run/src/test" prove -j"${PROVE_JOBS:-4}" --timer -I "$perl" -I "$run/src/test/t" \
		$(printf 't/%s.pl ' $tests) || rc=$?
	[ -z "$dumps" ] || [ ! -d "$run/out/dumps/$PG_MAJOR" ] || cp -R "$run/out/dumps/$PG_MAJOR" "$dumps/"
	[ "$rc" = 0 ] || for f in "$dir"/tmp_check/log/regress_log_*; do
		if grep -qE 'not ok |# Looks like|Bail out' "$f"; then say "==== ${f##*/}" && tail -n 100 "$f"; fi
	done
	return "$rc"
}

# shellcheck disable=SC2046 # a list
suite_tap() { tap tap $(tap_files tap); }
# shellcheck disable=SC2046
suite_tap_more() { tap tap_more $(tap_files tap_more); }
# shellcheck disable=SC2046
suite_tap_long() { tap tap_long $(tap_files tap_long); }

cli() { timeout --kill-after=30 "${SUITE_TIMEOUT:-2400}" test/cli/run.sh "$@"; }
# sanitized ENDING: all test files of that language. A finding ends the program with a status that no test expects.
sanitized() {
	[ "${CLI_SANITIZE:-}" = no ] || export CLI_CXX=clang++ CLI_CXXFLAGS='-O0 -gline-tables-only -fsanitize=address,undefined -fno-sanitize-recover=all'
	export ASAN_OPTIONS=exitcode=99 UBSAN_OPTIONS=exitcode=99
	# shellcheck disable=SC2046 # a list
	cli $(names test/cli/*_test."$1" | sed 's/_test$//')
}
suite_cli() { cli program work ui_action; }
suite_cli_more() { sanitized py; }
suite_pages() { tools/need_pages.sh && sanitized js; }

suite_docs() { timeout --kill-after=30 "${SUITE_TIMEOUT:-2400}" tools/with_program.sh tools/with_server.sh test/docs/run.sh; }

suite_docs_pooled() { timeout --kill-after=30 "${SUITE_TIMEOUT:-2400}" tools/with_program.sh tools/with_server.sh test/docs/run.sh --pooled; }

# clients ACTION LIBRARY…: each with a server of its own; one that fails does not keep the others from running
clients() {
	local action=$1 library rc=0 with=(tools/with_program.sh tools/with_server.sh)
	shift
	[ "$action" != lint ] || with=()
	for library in "$@"; do
		timeout --kill-after=30 "${SUITE_TIMEOUT:-2400}" "${with[@]}" "test/clients/$library.sh" "$action" || rc=1
	done
	return "$rc"
}
suite_clients() { clients test python; }
suite_clients_more() {
	local rc=0
	clients test-current python || rc=1
	clients cluster python || rc=1
	# shellcheck disable=SC2086 # a list
	clients test ${libraries#python } && return "$rc"
}
suite_clients_lint() { clients lint python node ruby; }
# shellcheck disable=SC2086 # a list
suite_clients_package() { clients package $libraries; }

conformance() { timeout --kill-after=30 "${SUITE_TIMEOUT:-2400}" tools/with_program.sh tools/with_server.sh test/conformance/run.py "$@"; }
suite_conformance() { conformance program python; }
suite_conformance_more() { conformance asyncio python_batch celery celery_threads django node node_batch activejob go java php; }
suite_conformance_pooled() { conformance --pooled program python celery django node activejob go java php; }

suite_monitoring() { timeout --kill-after=30 "${SUITE_TIMEOUT:-2400}" tools/with_program.sh tools/with_server.sh -c queen.collect_interval=1s test/monitoring/live.py; }

suite_soak() { SOAK_SECONDS=${SOAK_SECONDS:-30} timeout --kill-after=30 "${SUITE_TIMEOUT:-2400}" tools/soak.sh; }

# ---- counting ----

sum() { awk '{ n += $1 } END { print n + 0 }'; }

# count_LOG → passed failed, from whatever runner's closing lines are in a suite's output
count() {
	local log=$1 p f failed_tests
	case $2 in
		lint | python | javascript | symbols | tidy | build | clang | fuzz | cli | cli_more | pages | docs* | clients* | conformance* | monitoring | soak)
			p=$(grep '^ok ' "$log" | grep -vc ' # SKIP') f=$(grep -c '^not ok ' "$log")
			;;
		unit | model | asan | tsan)
			p=$(sed -n 's/^\[  PASSED  \] \([0-9]*\) tests\{0,1\}\..*/\1/p' "$log" | sum)
			f=$(sed -n 's/^\[  FAILED  \] \([0-9]*\) tests\{0,1\}, listed below.*/\1/p' "$log" | sum)
			;;
		regress | isolation | regress_hotlist | isolation_hotlist)
			p=$(sed -n 's/^[ #]*All \([0-9]*\) tests passed.*/\1/p' "$log" | sum)
			f=$(sed -n 's/^[ #]*\([0-9]*\) of [0-9]* tests failed.*/\1/p' "$log" | sum)
			[ "$f" = 0 ] || p=$(sed -n 's/^[ #]*\([0-9]*\) of \([0-9]*\) tests failed.*/\2 \1/p' "$log" | awk '{ print $1 - $2 }')
			;;
		tap | tap_more | tap_long)
			p=$(sed -n 's/^Files=[0-9]*, Tests=\([0-9]*\),.*/\1/p' "$log" | sum)
			# "t/x.pl (Wstat: 256 Tests: 3 Failed: 1)"; a file that dies may have no failed test
			read -r f failed_tests < <(sed -n 's/^t\/.*(Wstat: .*Tests: [0-9]* Failed: \([0-9]*\)).*/\1/p' "$log" |
				awk '{ f += ($1 > 0) ? $1 : 1; t += $1 } END { print f + 0, t + 0 }')
			p=$((p - failed_tests))
			;;
	esac
	say "$p $f"
}

# broken LOG SUITE: what failed, where to read of it, and how that begins
broken() {
	local log=$1 suite=$2 name
	case $suite in
		regress* | isolation*) # "test push ... FAILED", "not ok 5 - push"
			sed -nE 's/^(test)? *([a-z0-9_]+) +\.\.\. FAILED.*/\2/p; s/^not ok [0-9]+ +[-+] ([a-z0-9_]+) .*/\1/p' "$log" |
				while read -r name; do say "$name: build/check/$suite/regression.diffs"; done
			grep -E -m 12 '^[-+]([^-+]|$)' "$run/out/$suite/regression.diffs" 2>/dev/null || true
			;;
		tap | tap_more | tap_long)
			sed -nE 's/^t\/(.*)\.pl +\(Wstat: .*/\1/p' "$log" |
				while read -r name; do
					say "$name: build/check/$suite/tmp_check/log/regress_log_$name"
					grep -E -m 8 -A 4 '#   Failed test|died|Bail out|^error running SQL|timed out| at .* line [0-9]+\.$' "$run/out/$suite/tmp_check/log/regress_log_$name" 2>/dev/null || true
				done
			;;
		unit | model | asan | tsan) sed -nE 's/^\[  FAILED  \] ([A-Za-z0-9_]+\.[A-Za-z0-9_\/]+)( \(.*)?$/\1/p' "$log" | sort -u ;;
		*)
			sed -n 's/^not ok //p' "$log"
			grep -E '^[A-Za-z.]*Error: ' "$log" || true
			;;
	esac
}

# skipped LOG SUITE: the reason of each skip, after the test's name
skipped() {
	case $2 in
		tap*)
			sed -nE 's|^.* t/([^ ]*)\.pl \.* skipped: |\1: |p' "$1" # a file that is skipped whole may have no log
			(cd "$run/out/$2/tmp_check/log" && grep -aHiE 'ok [0-9]+ # skip' regress_log_*) 2>/dev/null
			;;
		*) grep -aE '^ok .* # SKIP|^\[  SKIPPED \] [A-Za-z]' "$1" ;;
	esac | sed -E 's/^regress_log_([^:]*):.*# skip */\1: /I; s/^ok (.*) # SKIP */\1: /' | sort -u || true
}

total_passed=0 total_failed=0 table='' faults=''
record() { # name passed failed seconds
	total_passed=$((total_passed + $2)) total_failed=$((total_failed + $3))
	table+=$(printf '%-17s %5d passed, %3d failed %6d s' "$1" "$2" "$3" "$4")$'\n'
}

run_suite() (
	set -e
	trap - EXIT
	"suite_$1"
)
judge() { # suite exit-status seconds
	local log=$out/$1.log p f skip
	read -r p f < <(set +e; count "$log" "$1")
	if [ "$2" = 0 ] && [ "$p" = 0 ] && ! grep -qE '^(none of TESTS|Result: NOTESTS)| # SKIP' "$log"; then p=1; fi # it ran, and does not count
	if [ "$2" != 0 ] && [ "$f" = 0 ]; then f=1; fi
	while read -r skip; do
		case $skip in
			*"not available: "*) skips+="SKIPPED, not available: ${skip#*not available: } ($1, ${skip%%: *})"$'\n' ;;
			*) f=$((f + 1)) faults+="$1: skipped without need: $skip"$'\n' ;;
		esac
	done < <(skipped "$log" "$1")
	record "$1" "$p" "$f" "$3"
	if [ "$f" != 0 ]; then faults+="$1: build/check/$1.log"$'\n'$(broken "$log" "$1" | cut -c 1-200 | head -n 40 | sed 's/^/    /')$'\n'; fi
	[ "$f" = 0 ]
}

# Most suites use one core, so some run beside the next ones.
beside=
case "$suites " in *" regress isolation "*) beside+=" regress" ;; esac
case "$suites " in *" docs clients "*) beside+=" docs" ;; esac
case "$suites " in *" regress_hotlist isolation_hotlist "*) beside+=" regress_hotlist" ;; esac
for s in $suites; do
	start=$SECONDS rc=0
	if [[ " $beside " == *" $s "* ]]; then
		(tree) # now, or two suites would build it at once
		say "==== $s: $(about "$s"), beside the others"
		set -m # a process group of its own, to be stopped as one
		(
			trap - EXIT INT TERM
			set +e
			run_suite "$s" >"$out/$s.log" 2>&1 </dev/null
			say "$? $((SECONDS - start))" >"$out/$s.end"
		) &
		beside_pids[$s]=$!
		set +m
		continue
	fi
	say "==== $s: $(about "$s")"
	set +e
	run_suite "$s" 2>&1 | tee "$out/$s.log"
	rc=${PIPESTATUS[0]}
	set -e
	judge "$s" "$rc" $((SECONDS - start)) || [ "$s" != build ] || break # nothing after it makes sense
done
for s in "${!beside_pids[@]}"; do
	say "==== $s: its end"
	wait "${beside_pids[$s]}" || true
	unset "beside_pids[$s]"
	tail -n 600 "$out/$s.log"
	read -r rc seconds <"$out/$s.end"
	judge "$s" "$rc" "$seconds" || true
done

# A client may notice nothing of a crash: the servers' own logs decide.
collect
logs=$(find "$out" -mindepth 2 -name '*.log' | wc -l)
if [ "$logs" -gt 0 ]; then
	say "==== logs"
	hits=$(find "$out" -mindepth 2 -name '*.log' -exec \
		grep -HnE 'PANIC: |was terminated by signal (6|11)|TRAP:|VALGRINDERROR-BEGIN|still waiting for backend with PID [0-9]+ to accept ProcSignalBarrier' {} + || true)
	if [ -n "$hits" ]; then
		say "${hits//$TOP\//}"
		record logs 0 1 0
		faults+="logs: a server crashed, or valgrind found a fault; see the lines after \"==== logs\""$'\n'
	else
		say "$logs server and client logs, no crash in them"
		record logs 1 0 0
	fi
fi

say
say "${table%$'\n'}"
say "$((SECONDS - started)) seconds in all; the whole output of each suite is in build/check"
if [ -n "$skips" ]; then say && say "${skips%$'\n'}"; fi
if [ -n "$faults" ]; then say && say "Failed:" && say "${faults%$'\n'}"; fi
say
say "$total_passed passed, $total_failed failed"
[ "$total_failed" = 0 ] && [ "$total_passed" -gt 0 ]
