#!/usr/bin/env bash
# run.sh [--pooled]: what the documents say, on the server of tools/with_server.sh; prints "ok …" and "not ok …".
#
# docs/reference is what tools/reference.py makes of the catalog; links lead somewhere; the examples of the manual do what is
# written, and examples that are wrong are found to be (wrong.md). A few pages also run through a pooler in transaction mode;
# --pooled does that with all.
. "$(dirname "$0")/../../tools/env.sh"
cd "$TOP"

[ "${1:-}" != --pooled ] || exec test/docs/examples.py --pooled
tools/reference.py --check || failed=1
test/docs/links.py || failed=1
verdict "noticed: links to a missing file and to a missing heading" "$(
	diff <(test/docs/links.py test/docs/wrong.md | grep -o '[^ ]*: no such.*') - <<-END || true
		nowhere.md: no such file
		../../README.md#nowhere: no such heading
	END
)"
test/docs/examples.py || failed=1
test/docs/examples.py --pooled docs/guide/{jobs,events,steps}.md || failed=1
test/docs/examples.py --must-fail test/docs/wrong.md || failed=1
exit "$failed"
