#!/usr/bin/env bash
# python.sh [test|test-current|test-newest|test-oldest|cluster|lint|package]: checks clients/python. Runs inside tools/with_server.sh.
#
#   test          the basic tests and the manual's examples, with Debian's Python and psycopg
#   test-current  all other tests and examples, with the newest Python, drivers and frameworks
#   test-newest   both of these, with the newest ones
#   test-oldest   tests/test_*.py with the oldest ones
#   cluster       its tests with several servers, which they start; further arguments are for pytest
#   lint          ruff and mypy, also on the Celery transport and the Django backend
#   package       installs the package into empty environments, from its file and from git, and runs the README's example
#
# TESTS=tests/test_jobs.py runs only that file.
. "$(dirname "$0")/../../tools/env.sh"
cd "$TOP/clients/python"
export RUFF_NO_CACHE=true
basic=(tests/test_{faults,jobs,logs,producing,worker}.py)
all=(tests/test_*.py tests/current tests/flows tests/speed)

# use_conda TITLE [NAME]: sets "bin", or skips
use_conda() {
	command -v micromamba >/dev/null || { say "ok $1 # SKIP not available: micromamba" && exit 0; }
	bin=$("$TOP/tools/need_conda.sh" "${@:2}")
}

# has_modules NAME…: without importing them, which takes need.sh seconds
has_modules() {
	/usr/bin/python3 -c 'import importlib.util, sys; sys.exit(not all(map(importlib.util.find_spec, sys.argv[1:])))' "$@" 2>/dev/null
}

# check TITLE COMMAND…
check() {
	local title=$1 output
	shift
	if output=$("$@" 2>&1); then verdict "$title" ""; else verdict "$title" "${output:-it failed and says nothing}"; fi
}

# run_pytest PYTHON LABEL ARGUMENT…: a run that hangs is aborted, and so prints the stacks of its threads
run_pytest() {
	OK_LINES_PREFIX="$2: " PYTHONPATH=tests:$TOP/test/cluster PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 \
		timeout --foreground --signal ABRT 1200 "$1" -X faulthandler -m pytest -p no:terminal -p no:cacheprovider -p ok_lines "${@:3}" || failed=1
}

# run_tests PYTHON LABEL "SUITE…" TEST…: those suites of the manual drop all roles, so they run beside the tests on other servers
run_tests() {
	local manual examples suite
	# shellcheck disable=SC2086 # a list
	[ -z "${TESTS:-}" ] || { run_pytest "$1" "$2" $TESTS && return; }
	manual=$(mktemp)
	(
		for suite in $3; do DOCS_PYTHON=$1 "$TOP/tools/with_server.sh" "$TOP/test/docs/examples.py" --suite "$suite" || failed=1; done
		exit "$failed"
	) >"$manual" 2>&1 &
	examples=$!
	run_pytest "$1" "$2" "${@:4}"
	wait "$examples" || failed=1
	cat "$manual"
	rm "$manual"
}

# try_package DIRECTORY SOURCE: the dependencies are Debian's, so that nothing is downloaded
try_package() {
	local project=$scratch/$1 output
	/usr/bin/python3 -m venv --system-site-packages --without-pip "$project/venv" && cd "$project" &&
		venv/bin/python -m pip install --quiet --no-index --no-build-isolation --no-cache-dir "$2" || return
	# shellcheck disable=SC2016 # the backticks are Markdown's
	sed -n '/^```python$/,/^```$/{/^```$/q;/^```/!p}' "$TOP/clients/python/README.md" >hello.py
	[ "$(wc -l <hello.py)" -le 15 ] || { say "the example has more than 15 lines" && return 1; }
	output=$(venv/bin/python hello.py) || return
	[ "$output" = "Hello, Ada" ] || { say "it printed: $output" && return 1; }
	venv/bin/pg-queen work hello:app --burst && ls venv/lib/*/site-packages/{kombu_queen.py,pg_queen/py.typed,pg_queen-*/METADATA}
}

# commit_copy: a repository of its own, because the checkout may have no .git, or changes that are not committed
commit_copy() {
	local git=(git -C "$scratch/queen" -c user.name=test -c user.email=test@example.org -c commit.gpgsign=false)
	"${git[@]}" init -q && "${git[@]}" add . && "${git[@]}" commit -qm "Add the package"
}

case ${1:-test} in
	test)
		has_modules psycopg psycopg2 asyncpg django greenlet pytest sqlalchemy || "$TOP/tools/need.sh" python >&2
		run_tests /usr/bin/python3 python python "${basic[@]}"
		;;
	test-current)
		use_conda "python, current"
		mapfile -t others < <(printf '%s\n' "${all[@]}" | grep -vxFf <(printf '%s\n' "${basic[@]}"))
		run_tests "$bin/python" "python, current" python_current "${others[@]}"
		;;
	test-newest)
		use_conda "python, newest"
		run_tests "$bin/python" "python, newest" "python python_current" "${all[@]}"
		;;
	test-oldest)
		use_conda "python, oldest" python-oldest
		run_pytest "$bin/python" "python, oldest" tests/test_*.py
		;;
	cluster)
		has_modules psycopg psycopg2 pytest xxhash || "$TOP/tools/need.sh" python >&2
		run_pytest /usr/bin/python3 "python, cluster" tests/cluster "${@:2}"
		;;
	lint)
		use_conda "python: ruff and mypy"
		check "python: ruff" "$bin/ruff" check --output-format concise .
		check "python: mypy" "$bin/mypy" --cache-dir "$TOP/build/python/mypy"
		;;
	package)
		"$TOP/tools/need.sh" python >&2
		scratch=$(mktemp -d)
		trap 'rm -rf "$scratch"' EXIT
		mkdir -p "$scratch/queen/clients/python"
		cp -r pyproject.toml README.md LICENSE src "$scratch/queen/clients/python"
		commit_copy
		check "python: the wheel is built from the source archive" \
			/usr/bin/python3 -m build --no-isolation --outdir "$scratch/dist" "$scratch/queen/clients/python"
		check "python: installed from its file, the package runs the README's example" \
			try_package wheel "$scratch"/dist/pg_queen-*.whl
		check "python: installed from a git URL, the package runs the README's example" \
			try_package git "git+file://$scratch/queen#subdirectory=clients/python"
		;;
	*) die "usage: test/clients/python.sh [test|test-current|test-newest|test-oldest|cluster|lint|package]" ;;
esac
exit "$failed"
