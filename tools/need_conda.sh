#!/usr/bin/env bash
# need_conda.sh [LIST]: makes an environment from conda-forge with the current Python, Django and Celery, which Debian lacks, and
# prints its bin directory. It has the versions of tools/pinned, and is kept in QUEEN_CACHE/conda. Needs micromamba.
# With LIST, it has the packages of tools/pinned/LIST.txt instead.
. "$(dirname "$0")/env.sh"

mapfile -t packages <"$TOP/tools/pinned/${1:-conda}.txt"

# An environment cannot be moved, so it is made in place, and counts only once it is marked as complete. Another list gets
# another directory: a checkout of another commit may be using this one.
prefix=$CACHE/conda/$(say "${packages[*]}" | sha256sum | cut -c-12)
if [ ! -e "$prefix/complete" ]; then
	command -v micromamba >/dev/null || die "micromamba is not in PATH: install it to test with ${1:-the current Python, Django and Celery}"
	mkdir -p "$CACHE/conda"
	exec 9>"$CACHE/conda/lock"
	flock 9
	if [ ! -e "$prefix/complete" ]; then
		rm -rf "$prefix"
		micromamba create --yes --prefix "$prefix" --override-channels --channel conda-forge "${packages[@]}" >&2
		[ $# -gt 0 ] || "$prefix/bin/python" -c 'import celery, django, eventlet, gevent, psycopg, psycopg2, sqlalchemy'
		touch "$prefix/complete"
	fi
fi
say "$prefix/bin"
