#!/usr/bin/env bash
# need_conda.sh: makes an environment from conda-forge with the current Python, Django and Celery, which Debian lacks, and
# prints its bin directory. It is kept in QUEEN_CACHE/conda; delete that to get newer versions. Needs micromamba.
. "$(dirname "$0")/env.sh"

packages=(python=3.13 psycopg=3 psycopg-c=3 psycopg-pool=3 psycopg2=2 django=6 celery=5 redis-py=6 hiredis sqlalchemy=2
	greenlet=3 opentelemetry-api=1 opentelemetry-sdk=1 pytest=9 mypy=1.20 ruff=0.16 pip setuptools python-build)

# An environment cannot be moved, so it is made in place, and counts only once it is marked as complete. Another list gets
# another directory: a checkout of another commit may be using this one.
prefix=$CACHE/conda/$(say "${packages[*]}" | sha256sum | cut -c-12)
if [ ! -e "$prefix/complete" ]; then
	command -v micromamba >/dev/null || die "micromamba is not in PATH: install it to test with the current Python, Django and Celery"
	mkdir -p "$CACHE/conda"
	exec 9>"$CACHE/conda/lock"
	flock 9
	if [ ! -e "$prefix/complete" ]; then
		rm -rf "$prefix"
		micromamba create --yes --prefix "$prefix" --override-channels --channel conda-forge "${packages[@]}" >&2
		"$prefix/bin/python" -c 'import celery, django, psycopg, psycopg2, sqlalchemy'
		touch "$prefix/complete"
	fi
fi
say "$prefix/bin"
