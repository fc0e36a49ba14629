#!/usr/bin/env bash
# types.sh: the guide's Python passes mypy with django-stubs, and its JavaScript passes tsc --strict, as checked JavaScript.
# Prints "ok …" and "not ok …". A finding names the page's folder, and the line in the page.
. "$(dirname "$0")/../../tools/env.sh"

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
"$TOP/test/docs/extract.py" "$scratch"
cd "$scratch"

# check TITLE COMMAND…
check() {
	local output
	if output=$("${@:2}" 2>&1); then verdict "$1" ""; else verdict "$1" "${output:-it failed and says nothing}"; fi
}

title="the guide's Python passes mypy"
if command -v micromamba >/dev/null; then
	bin=$("$TOP/tools/need_conda.sh" python-types)
	say 'INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes"]' >settings.py
	cat >mypy.ini <<-END
		[mypy]
		plugins = mypy_django_plugin.main
		check_untyped_defs = True
		explicit_package_bases = True
		mypy_path = $TOP/clients/python/src
		cache_dir = $TOP/build/python/mypy-guide
		# mypy reports nothing about an installed library, either.
		[mypy-pg_queen.*]
		follow_imports = silent
		[mypy.plugins.django-stubs]
		django_settings_module = settings
	END
	mapfile -t files < <(find page_* -name '*.py')
	PYTHONPATH=. check "$title" "$bin/mypy" "${files[@]}"
else
	say "ok $title # SKIP not available: micromamba"
fi

title="the guide's JavaScript passes tsc --strict"
status=0
if command -v npm >/dev/null; then "$TOP/tools/need_npm.sh" || status=$?; else status=3; fi
if [ "$status" = 3 ] && [ -z "${CI:-}" ]; then
	say "ok $title # SKIP not available: the packages of npm"
else
	[ "$status" = 0 ] || die "the library's packages cannot be installed, or it does not compile"
	ln -s "$TOP/build/npm/node_modules" .
	mapfile -t files < <(find page_* -name '*.mjs')
	check "$title" node_modules/.bin/tsc --noEmit --strict --allowJs --checkJs --skipLibCheck --module node16 --target es2022 "${files[@]}"
fi
exit "$failed"
