#!/usr/bin/env bash
# django.sh [test|test-oldest|package]: the backend for Django's tasks. Runs inside tools/with_server.sh.
#
#   test         clients/python/tests/django_project with the newest Django, and the projects that the manual's pages on Django make
#   test-oldest  those tests with the oldest Django
#   package      the package from its wheel, in a new project outside the checkout
#
# python.sh lints the backend with the rest of the package. TESTS=tests.test_worker runs only that module.
. "$(dirname "$0")/../../tools/env.sh"
cd "$TOP"

action=${1:-test}
case $action in
	test | test-oldest | package) ;;
	lint) exec test/clients/python.sh lint ;;
	*) die "usage: test/clients/django.sh [test|test-oldest|lint|package]" ;;
esac
[ -n "${QUEEN_SERVER_PID:-}" ] || die "run it inside tools/with_server.sh"
if ! command -v micromamba >/dev/null; then
	say "ok django $action # SKIP not available: micromamba"
	exit 0
fi
bin=$(tools/need_conda.sh)
export PYTHONDONTWRITEBYTECODE=1

# Installs the wheel, and runs the manual's first task with it.
use_package() {
	mkdir "$scratch/source" "$scratch/project"
	cp -r clients/python/{pyproject.toml,README.md,LICENSE,src} "$scratch/source"
	cd "$scratch/project"
	"$bin/python" -m build --wheel --no-isolation --outdir ../dist ../source
	"$bin/python" -m venv --system-site-packages --without-pip ../venv
	python=$scratch/venv/bin/python
	"$python" -m pip install --no-index "$(echo ../dist/*.whl)[django]"
	"$python" -m django startproject mysite .
	"$python" manage.py startapp shop
	manual_block 'append: mysite/settings.py' >>mysite/settings.py
	manual_block 'file: shop/tasks.py' >shop/tasks.py
	say 'DATABASES["default"]["NAME"] = "site"' >>mysite/settings.py
	createdb site
	"$python" manage.py migrate
	"$python" manage.py shell -c 'from shop.tasks import *; welcome.enqueue(User.objects.create(username="ann").pk)'
	"$python" manage.py queen_worker --burst
	[ "$(psql -XAt site -c "SELECT state FROM queen.list_jobs('default')")" = completed ]
}

# manual_block COMMENT: the first block after that comment
manual_block() { awk -v mark="<!-- $1 -->" '$0 == mark { found = 1 } found && /^```/ { if (fences++) exit; next } fences' "$TOP/docs/guide/django.md"; }

# run_tests BIN
run_tests() {
	# shellcheck disable=SC2086 # a list
	(cd clients/python/tests/django_project && PYTHONPATH=$TOP/clients/python/src "$1/python" manage.py test --noinput -v 0 ${TESTS:-}) || failed=1
}

if [ "$action" = test-oldest ]; then
	oldest=$(tools/need_conda.sh django-oldest)
	run_tests "$oldest"
elif [ "$action" = test ]; then
	run_tests "$bin"
	[ -n "${TESTS:-}" ] || DOCS_PYTHON=$bin/python test/docs/examples.py --suite django || failed=1
else
	scratch=$(mktemp -d)
	trap 'rm -rf "$scratch"' EXIT
	use_package >"$scratch/log" 2>&1 & # in a condition, set -e would not apply to it
	findings=
	wait $! || findings=$(tail -n 40 "$scratch/log")
	verdict "django: a new project runs a task with the installed package" "$findings"
fi
exit "$failed"
