#!/usr/bin/env bash
# codecs.sh: docs/reference/encryption.md, with whose codecs each library reads the others' messages, jobs and signals. Runs
# inside tools/with_server.sh.
. "$(dirname "$0")/../../tools/env.sh"
cd "$TOP"

[ -n "${QUEEN_SERVER_PID:-}" ] || die "run it inside tools/with_server.sh"

skip() { say "ok codecs # SKIP not available: $1" && exit 0; }

command -v micromamba >/dev/null || skip micromamba
tools/need.sh gem >&2
tools/need.sh npm >&2 || true
command -v npm >/dev/null || skip npm
status=0
tools/need_npm.sh || status=$?
if [ "$status" = 3 ] && [ -z "${CI:-}" ]; then skip "the packages of npm"; fi
[ "$status" = 0 ] || die "the packages of the library for Node cannot be installed, or it does not compile"
tools/need_go.sh >/dev/null || { [ -z "${CI:-}" ] && skip Go; } || die "Go cannot be installed"
bin=$(tools/need_conda.sh)

QUEUE_KEYS=$(printf '%064d,%064d' 1 2) DOCS_PYTHON=$bin/python LC_ALL=C.UTF-8 \
	test/docs/examples.py --suite codecs
