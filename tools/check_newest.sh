#!/usr/bin/env bash
# check_newest.sh: raises tools/pinned/*-newest to the newest releases on PyPI and npm, and tests the libraries with them.
#
# If that passes, commit the lock files; "git restore tools/pinned" takes them back. SUITES selects other suites. Needs micromamba.
. "$(dirname "$0")/env.sh"
python=$("$TOP/tools/need_conda.sh" python-newest) node=$("$TOP/tools/need_conda.sh" npm-newest)

cd "$TOP/tools/pinned/python-newest"
"$python/uv" pip compile --quiet --upgrade --no-header --no-annotate --python "$python/python" requirements.in -o requirements.txt

cd ../npm-newest
mapfile -t packages < <("$node/node" -p 'Object.keys(require("./package.json").dependencies).join("\n")')
rm package-lock.json
PATH=$node:$PATH npm install --loglevel=error --no-audit --no-fund --package-lock-only --save-exact --omit-lockfile-registry-resolved "${packages[@]/%/@latest}"

cd "$TOP"
git --no-pager diff --unified=0 tools/pinned/{python-newest/requirements.txt,npm-newest/package.json} || true
SUITES=${SUITES:-build clients_more clients_lint conformance_more} exec tools/check.sh
