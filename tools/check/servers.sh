# servers.sh: where the servers of tools/check.sh run, and how pg_regress and prove start them; to be sourced.
#
# They run as an unprivileged user (tools/as_user.sh) in a temporary directory with a short path, on a relocated copy of
# PostgreSQL (tools/tree.sh) and a copy of test/. So the system's server is not touched, and that user need not be able to read
# the checkout.
# shellcheck shell=bash disable=SC2154 # the files of this folder share their variables

out=$TOP/build/check run=${CHECK_RUN:-}

give_to_server_user() { [ "$(id -u)" != 0 ] || chown "$(tools/as_user.sh --name)" "$@"; }

# as_server_user DIR COMMAND…
as_server_user() { (cd "$1" && exec "$TOP/tools/as_user.sh" "${@:2}"); }

make_run_directory() {
	run=$(mktemp -d "${TMPDIR:-/tmp}/queen.XXXXXX")
	export CHECK_RUN=$run
	chmod 755 "$run"
	mkdir "$run/out"
	give_to_server_user "$run/out"
}

# What every server would otherwise make for itself.
make_templates() {
	export QUEEN_TEMPLATES=$run/templates
	QUEEN_TEMPLATES='' tools/tree.sh "$run/templates/tree" >/dev/null &&
		mkdir "$run/src" && cp -RL test docs "$run/src/" && chmod -R a+rX "$run/src"
}

# Stops the servers that a test has left, and copies their logs and diffs to build/check.
collect_logs() {
	local file
	find "$run/out" -name postmaster.pid 2>/dev/null | while read -r file; do
		kill -QUIT "$(head -n 1 "$file")" 2>/dev/null || true
	done || true
	(cd "$run/out" && find . -type f \( -name '*.log' -o -name 'regression.*' -o -path '*/results/*' -o -name 'regress_log_*' \) \
		-exec cp -u --parents -t "$out" {} + 2>/dev/null) || true
}

remove_run_directory() {
	collect_logs
	if [ -n "${KEEP:-}" ]; then say "kept: $run"; else rm -rf "$run"; fi
}

# ---- within a suite ----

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

# Sets tests, dir, bin and pgxs, or ends a suite that has nothing to do.
prepare_suite() {
	mapfile -t tests < <(tests_of "$suite")
	[ ${#tests[@]} -gt 0 ] || { say "none of TESTS is here" && exit 0; }
	dir=$run/out/$suite
	bin=$(tools/tree.sh "$run/$suite")
	pgxs=$(cd "$(dirname "$(pg --pgxs)")/.." && pwd)
	[ -z "${VALGRIND:-}" ] || under_valgrind
	mkdir "$dir"
	give_to_server_user "$dir" "$run/$suite$(pg --sharedir)/extension" # the tests of updates add scripts
	export RUN_PATH=$bin RUN_HOME=$run/out
}

# run_pg_regress PROGRAM [SETTINGS]: with test/regress.conf, and another file of settings
run_pg_regress() {
	local schedule=$run/src/test/${1%/*}.schedule rc=0
	prepare_suite
	if [ -z "${TESTS:-}" ] && [ -e "$schedule" ]; then
		printf 'test: %s\n' "${tests[@]}" | grep -wFf - "$schedule" | install -m 644 /dev/stdin "$dir/schedule"
		tests=("--schedule=$dir/schedule")
	fi
	export PGISOLATIONTIMEOUT=${PGISOLATIONTIMEOUT:-180} # seconds for one step; only a hang should reach it
	as_server_user "$dir" "$pgxs/test/$1" --bindir="$bin" --inputdir="$run/src/test" --outputdir="$dir" \
		--temp-instance="$dir/instance" --no-locale --encoding=UTF8 \
		--temp-config="$run/src/test/regress.conf" ${2:+"--temp-config=$run/src/test/$2"} "${tests[@]}" || rc=$?
	[ "$rc" = 0 ] || head -n 500 "$dir/regression.diffs" 2>/dev/null || tail -n 50 "$dir"/log/*.log 2>/dev/null || true
	return "$rc"
}

# offer VARIABLE PATH: a program that tools/need.sh has unpacked, which it does only on Debian
offer() { [ ! -x "build/unpacked/$2" ] || { cp "build/unpacked/$2" "$run/$suite/" && export "$1=$run/$suite/${2##*/}"; }; }

run_prove() {
	local dumps=${QUEEN_DUMPS:-} rc=0 perl file
	prepare_suite
	# without git's history, the tests that need old releases are skipped
	[ ! -e .git ] || printf 'test/t/%s.pl\n' "${tests[@]}" | xargs sed -n 's/^# releases: //p' | xargs -r tools/old_release.sh >/dev/null
	perl=$pgxs/test/perl # a build without TAP tests has none; Debian's of another version serve as well
	[ -d "$perl" ] || perl=$(find /usr/lib/postgresql/*/lib/pgxs/src/test/perl -maxdepth 0 | sort -V | tail -n 1)
	export TESTDIR=$dir TESTLOGDIR=$dir/tmp_check/log TESTDATADIR=$dir/tmp_check top_builddir=$dir
	export PG_REGRESS=$pgxs/test/regress/pg_regress PG_TEST_PORT_DIR=$run/out/portlock
	offer QUEEN_EXPORTER usr/bin/prometheus-postgres-exporter
	offer QUEEN_PGBOUNCER usr/sbin/pgbouncer
	if [ -n "$dumps" ] && [[ ${tests[*]} =~ _dump ]]; then
		mkdir -p "$dumps"
		rm -rf "${dumps:?}/$PG_MAJOR"
		as_server_user "$dir" mkdir dumps
		cp -R "$dumps/." "$dir/dumps"
		export QUEEN_DUMPS=$dir/dumps
	fi
	tests=("${tests[@]/#/t/}")
	TMPDIR=$run/out as_server_user "$run/src/test" prove -j"${PROVE_JOBS:-$JOBS}" --timer -I "$perl" -I "$run/src/test/t" "${tests[@]/%/.pl}" || rc=$?
	[ ! -d "$dir/dumps/$PG_MAJOR" ] || cp -R "$dir/dumps/$PG_MAJOR" "$dumps/"
	[ "$rc" = 0 ] || for file in "$dir"/tmp_check/log/regress_log_*; do
		if grep -qE 'not ok |# Looks like|Bail out' "$file"; then say "==== ${file##*/}" && tail -n 100 "$file"; fi
	done
	return "$rc"
}
