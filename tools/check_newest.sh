#!/usr/bin/env bash
# check_newest.sh: raises tools/pinned/*-newest to the newest releases on PyPI and npm, and tests the libraries with them.
#
# If that passes, commit the lock files; "git restore tools/pinned" takes them back. SUITES selects other suites. Needs micromamba.
. "$(dirname "$0")/env.sh"
python=$("$TOP/tools/need_conda.sh" python-newest) node=$("$TOP/tools/need_conda.sh" npm-newest)

cd "$TOP/tools/pinned/python-newest"
"$python/uv" pip compile --quiet --upgrade --no-header --no-annotate --python "$python/python" requirements.in -o requirements.txt

# In an empty project, npm picks the newest releases that accept each other as peers.
pinned=$TOP/tools/pinned/npm-newest scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
mapfile -t packages < <("$node/node" -p 'Object.keys(require(process.argv[1]).dependencies).join("\n")' "$pinned/package.json")
"$node/node" -p 'JSON.stringify({ ...require(process.argv[1]), dependencies: {} }, null, 2)' "$pinned/package.json" >"$scratch/package.json"
cd "$scratch"
PATH=$node:$PATH npm install --loglevel=error --no-audit --no-fund --package-lock-only --save-exact --omit-lockfile-registry-resolved "${packages[@]}"
cp package{,-lock}.json "$pinned"

cd "$TOP"
git --no-pager diff --unified=0 tools/pinned/{python-newest/requirements.txt,npm-newest/package.json} || true
SUITES=${SUITES:-build client_python_more client_celery client_django client_node clients_lint conformance_more slips} tools/check.sh
