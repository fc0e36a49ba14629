#!/usr/bin/env bash
# guide.sh: runs the examples of the last release's README and guide, unchanged, on today's version. Runs inside tools/with_program.sh
# and tools/with_server.sh.
. "$(dirname "$0")/../../tools/env.sh"
. "$TOP/test/compatibility/common.sh"
cd "$TOP"

unpack_release "$(awk 'END { print $1 }' sql/released/COMMITS)" "$scratch" README.md docs/guide
tools/need_npm.sh
newest=$(tools/need_conda.sh)/python

examples() { test/docs/examples.py --suite "$1" "$scratch"/README.md "$scratch"/docs/guide/*.md || failed=1; }

for suite in docs node ruby; do examples "$suite"; done
for suite in python python_current django; do DOCS_PYTHON=$newest examples "$suite"; done
clients/python/tests/celery_broker/entry_points.py "$scratch/site"
PYTHONPATH=$scratch/site DOCS_PYTHON=$newest examples celery
exit "$failed"
