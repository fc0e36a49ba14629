#!/usr/bin/env bash
# celery.sh [test|test-oldest|package]: the transport for Celery. Runs inside tools/with_server.sh.
#
#   test         clients/python/tests/celery_broker with the newest Celery, and the manual's examples
#   test-oldest  the tests for which the version matters, with the oldest Celery
#   package      the package from its wheel: queen:// needs no import, and a worker runs a task
#
# python.sh lints the transport with the rest of the package. TESTS=test_running.py runs only that file.
. "$(dirname "$0")/../../tools/env.sh"
cd "$TOP"

action=${1:-test}
case $action in
	test | test-oldest | package) ;;
	lint) exec test/clients/python.sh lint ;;
	*) die "usage: test/clients/celery.sh [test|test-oldest|lint|package]" ;;
esac
[ -n "${QUEEN_SERVER_PID:-}" ] || die "run it inside tools/with_server.sh"
tools/need.sh celery >&2
newest=
if command -v micromamba >/dev/null; then
	newest=$(tools/need_conda.sh)/python
else
	say "ok celery $action, with the oldest and newest Celery # SKIP not available: micromamba"
fi
export PYTHONDONTWRITEBYTECODE=1 PYTEST_DISABLE_PLUGIN_AUTOLOAD=1
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# suite PYTHON ARGUMENT…: one that hangs is aborted, and so prints the stacks of its threads.
suite() {
	local out
	out=$(mktemp -p "$scratch")
	CELERY_VERDICTS=$out timeout --foreground --signal ABRT 1200 \
		"$1" -X faulthandler -m pytest -q -p no:cacheprovider --tb=short "${@:2}" >"$out.log" 2>&1 ||
		{ say "not ok celery: pytest ${*:2}, with $1" && tr -d '\0' <"$out.log" | sed 's/^/    /'; } >>"$out"
	mv "$out" "$out.verdicts"
}

# run_tests PYTHON ARGUMENT…: two suites run at once, each with every other file
run_tests() {
	clients/python/tests/celery_broker/entry_points.py "$scratch/site"
	# In a copy, each of the many workers need not compile the package again.
	cp -r clients/python/src/{pg_queen,kombu_queen.py} "$scratch/site"
	"$1" -m compileall -q "$scratch/site"
	export PYTHONPATH=$scratch/site
	(
		cd clients/python/tests/celery_broker
		if [ -n "${TESTS:-}" ]; then
			# shellcheck disable=SC2086 # a list
			suite "$1" $TESTS
			exit
		fi
		for lane in 1 2; do
			mapfile -t files < <(printf '%s\n' test_*.py | sed -n "$lane~2p")
			suite "$@" "${files[@]}" &
		done
		wait
	)
	cat "$scratch"/*.verdicts
	! grep -q '^not ok' "$scratch"/*.verdicts || failed=1
}

use_package() {
	mkdir "$scratch/source" "$scratch/project"
	cp -r clients/python/{pyproject.toml,README.md,LICENSE,src} "$scratch/source"
	cd "$scratch/project"
	"$newest" -m build --wheel --no-isolation --outdir ../dist ../source
	"$newest" -m venv --system-site-packages --without-pip ../venv
	local python=$scratch/venv/bin/python worker rc=0
	"$python" -m pip install --no-index "$(echo ../dist/*.whl)[celery]"
	printf '%s\n' 'from celery import Celery' 'app = Celery(backend="queen://")' '@app.task' 'def add(x, y): return x + y' >tasks.py
	timeout 300 "$python" -m celery -A tasks -b queen:// worker -P solo --without-mingle &
	worker=$!
	CELERY_BROKER_URL=queen:// "$python" -c 'import tasks; assert tasks.add.delay(2, 3).get(240) == 5' || rc=1
	kill "$worker"
	wait "$worker"
	return "$rc"
}

if [ "$action" = test ]; then
	run_tests "${newest:-/usr/bin/python3}"
	[ -n "${TESTS:-}" ] || DOCS_PYTHON=${newest:-/usr/bin/python3} test/docs/examples.py --suite celery || failed=1
elif [ "$action" = test-oldest ] && [ -n "$newest" ]; then
	oldest=$(tools/need_conda.sh python-oldest)
	run_tests "$oldest/python" -m 'not any_celery'
elif [ -n "$newest" ]; then
	use_package >"$scratch/log" 2>&1 & # in a condition, set -e would not apply to it
	findings=
	wait $! || findings=$(tail -n 40 "$scratch/log")
	verdict "celery: a worker runs a task with the installed package, and no import of it" "$findings"
fi
exit "$failed"
