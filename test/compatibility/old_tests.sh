#!/usr/bin/env bash
# old_tests.sh [SUBJECT…]: runs the last release's tests, as they were, on today's libraries and program. left_out.txt names the exceptions.
# Runs inside tools/with_program.sh. The subjects are python, celery, django, node, ruby and program.
. "$(dirname "$0")/../../tools/env.sh"
. "$TOP/test/compatibility/common.sh"

version=$(awk 'END { print $1 }' "$TOP/sql/released/COMMITS")
old=$scratch/release
[ $# -gt 0 ] || set -- python celery django node ruby program
if ! unpack_release "$version" "$old"; then
	[ -z "${CI:-}" ] || die "git's history lacks release $version"
	say "ok the tests of $version # SKIP not available: the commit of release $version"
	exit
fi
chmod 755 "$scratch"
"$here/leave_out.py" "$old"
bin=
! command -v micromamba >/dev/null || bin=$("$old/tools/need_conda.sh") # the frameworks that those tests were written for
"$TOP/tools/need_npm.sh"

for path in cli demo monitoring queen.control clients/{python/{src,pyproject.toml},node/{src,package.json},ruby/{lib,exe,sig}}; do
	rm -r "${old:?}/$path"
	cp -r "$TOP/$path" "$old/$path"
done
cp -r "$TOP/build/node/dist" "$old/clients/node"
ln -s "$TOP/build/npm/node_modules" "$old/clients/node"
ln -s "$TOP/build" "$old"
unset PYTHONDONTWRITEBYTECODE PGTZ

# served DIRECTORY [VARIABLE=VALUE]… COMMAND…
served() { "$TOP/tools/with_server.sh" env -C "$old/clients/$1" LC_ALL=C.UTF-8 PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 "${@:2}"; }
pytest=(-m pytest -p no:terminal -p no:cacheprovider -p ok_lines)

test_python() {
	cd "$old/clients/python"
	served python PYTHONPATH=tests "$bin/python" "${pytest[@]}" tests/test_*.py tests/{current,speed,flows}
	served python PYTHONPATH="tests:$old/test/cluster" /usr/bin/python3 "${pytest[@]}" tests/cluster
}
test_celery() {
	"$old/clients/python/tests/celery_broker/entry_points.py" "$scratch/site"
	served python/tests/celery_broker PYTHONPATH="$scratch/site:$old/clients/python/src:.." "$bin/python" "${pytest[@]}"
}
test_django() { served python/tests/django_project PYTHONPATH="$old/clients/python/src" "$bin/python" manage.py test --noinput -v 0; }
test_node() {
	cd "$old/clients/node"
	[ ! -e node_modules/typeorm ] || node_modules/.bin/tsc --noEmit --strict --skipLibCheck --module node16 --target es2022 test/*types.*
	printf '%s\n' "$old"/clients/node/test/*.test.js >"$scratch/files"
	served node PYTHONPATH="$old/test/cluster" xargs -a "$scratch/files" -n 1 -P 4 timeout $((3 * ${PG_TEST_TIMEOUT_DEFAULT:-180})) node --test-reporter=tap |
		sed -n '/^ok /p; /^ *not ok /,+40p'
}
test_ruby() { served ruby TAP=1 "$("$TOP/tools/need_ruby.sh")" -Ilib -Itest -e 'Dir["test/*_test.rb"].each { require "./#{_1}" }'; }

# The suite cli_more runs the files that are still the same, unless their helpers have changed.
test_program() {
	local changed file
	cd "$old/test/cli"
	mapfile -t changed < <(for file in *.py; do cmp -s "$file" "$TOP/test/cli/$file" || say "$file"; done)
	for file in "${changed[@]}"; do [[ $file == *_test.py ]] || changed=(*_test.py); done
	[ ${#changed[@]} = 0 ] || CLI_TESTS=$PWD "$TOP/test/cli/run.sh" "${changed[@]%_test.py}"
}

for subject; do
	[[ -n $bin || $subject =~ node|ruby|program ]] || { say "ok $subject of $version # SKIP not available: micromamba" && continue; }
	("test_$subject" 2>&1 | sed -E "s/^(not )?ok ([0-9]+ - |$subject: )?/\1ok $subject of $version: /") & # in a condition, set -e would not apply to it
	wait $! || verdict "the tests for $subject of $version" "they have failed"
done
exit "$failed"
