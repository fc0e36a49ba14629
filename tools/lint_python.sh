#!/usr/bin/env bash
# lint_python.sh: flake8 on every Python file of the project, mypy on those that are no tests, by the rules in setup.cfg.
# Prints "ok NAME" or "not ok NAME" with what was found.
#
# What they find differs between their versions; those of Debian 12 count. Where another one is installed, it is skipped.
. "$(dirname "$0")/env.sh"
cd "$TOP"

# check PROGRAM VERSION ARGUMENT…: Debian's one, whatever else the user has installed
check() {
	local program=$1 version=$2 run=(/usr/bin/python3 -I -m "$1") found
	shift 2
	if ! found=$("${run[@]}" --version 2>&1); then
		verdict "$program" "it is not installed: tools/need.sh lint"
	elif ! grep -qE "^(mypy )?${version//./\\.}\." <<<"$found"; then
		say "ok $program # SKIP not available: $program $version"
	elif found=$("${run[@]}" "$@" 2>&1); then
		verdict "$program" ""
	else
		verdict "$program" "${found:-it failed and says nothing}"
	fi
}

# new files too, but none that git ignores; a copy without git's data has no others
files=(.)
if [ -e .git ]; then
	mapfile -t files < <(git -c safe.directory="$TOP" ls-files --cached --others --exclude-standard '*.py' | xargs -r ls -d 2>/dev/null)
fi
check flake8 5 "${files[@]}"
# bench/cluster.py uses the servers of the cluster's tests
MYPYPATH=test/cluster check mypy 1.0 --no-error-summary

exit "$failed"
