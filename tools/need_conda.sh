#!/usr/bin/env bash
# need_conda.sh [NAME]: makes the environment that tools/pinned/NAME describes, and prints its bin directory. Its programs come from
# conda-forge (conda.txt), and any Python packages from PyPI (requirements.txt). The default is python-newest.
# It is kept in QUEEN_CACHE/conda. Needs micromamba.
. "$(dirname "$0")/env.sh"

name=${1:-python-newest}
cd "$TOP/tools/pinned/$name"
mapfile -t packages <conda.txt

# An environment cannot be moved, so it is made in place, and counts only once it is marked as complete. Another list gets
# another directory: a checkout of another commit may be using this one.
prefix=$CACHE/conda/$(cat ./*.txt | sha256sum | cut -c-12)
if [ ! -e "$prefix/complete" ]; then
	command -v micromamba >/dev/null || die "micromamba is not in PATH: install it to test with $name"
	mkdir -p "$CACHE/conda"
	exec 9>"$CACHE/conda/lock"
	flock 9
	if [ ! -e "$prefix/complete" ]; then
		rm -rf "$prefix"
		micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "${packages[@]}" >&2
		[ ! -e requirements.txt ] || "$prefix/bin/python" -I -m pip install --quiet --root-user-action ignore --no-deps -r requirements.txt >&2
		touch "$prefix/complete"
	fi
fi
say "$prefix/bin"
