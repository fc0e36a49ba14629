#!/usr/bin/env bash
# lint.sh: the walls and bans that a compiler does not know. Prints "ok NAME" or "not ok NAME" with what was found.
#
# Rules of the C++ text are in lint_src.pl, of the SQL in lint_sql.pl, of the tests in lint_tests.sh; clang-tidy is a step of its own (tidy.sh).
# LINT_SKIP="format headers" leaves out the slow or the missing.
. "$(dirname "$0")/env.sh"
cd "$TOP"

skip() { case " ${LINT_SKIP:-} " in *" $1 "*) return 0 ;; *) return 1 ;; esac; }
files() { find "$@" -type f ! -path '*/build/*' 2>/dev/null | sort; } # files DIR… -name …
# own REGEX: the project's files whose path matches, new ones included; a copy without git's data has no others
if [ -e .git ]; then
	listed=$(git -c safe.directory="$TOP" ls-files --cached --others --exclude-standard | sort -u | xargs -d '\n' ls -d 2>/dev/null || true)
else
	listed=$(find . -type f ! -path './build/*' -printf '%P\n' | sort)
fi
own() { grep -E "$1" <<<"$listed" || true; }
cxx() { for d in "$@"; do [ ! -d "$d" ] || find "$d" -type f \( -name '*.h' -o -name '*.cpp' \) ! -path '*/build/*'; done | sort; }

# ---- text rules ----

cxx src cluster | xargs -r perl tools/lint_src.pl || failed=1
files sql cluster -name '*.sql' | xargs -r perl tools/lint_sql.pl || failed=1

# shellcheck disable=SC2016 # awk's
verdict "cli: dependencies run one way" "$(cxx cli/src | xargs awk -F '[/"]' '
	BEGIN { for (n = split("base db command output input queries looking actions metrics cluster worker transfer ui dev commands main.cpp", order, " "); n; n--) rank[order[n]] = n }
	FNR == 1 { split(FILENAME, path, "/"); if (!(path[3] in rank)) print FILENAME ": its folder has no place in tools/lint.sh" }
	/^#include ".*\// && rank[$2] > rank[path[3]] { print FILENAME ": " $0 }')"

# but for documents and expected output
verdict "no file over 700 lines" "$(own '\.(c|cpp|css|go|h|html|inc|in|java|js|mk|php|p[lmy]|rb|sh|spec|sql|ts|ya?ml)$|(^|/)(Makefile|rules|run)$' |
	xargs -r wc -l | awk '$1 > 700 && $2 != "total" { print $2 ": " $1 " lines" }')"

verdict "no unfinished marks" "$(grep -rnIwE 'TO''DO|FIX''ME|X''XX' --exclude-dir=build --exclude-dir=.git --exclude-dir=node_modules \
	Makefile mk src sql cluster cli clients examples test tools bench demo docs .ci 2>/dev/null || true)"

# ---- tests ----

tools/lint_tests.sh || failed=1

verdict "an xxHash before 0.8 is refused" "$(
	mkdir -p build/old-xxhash && say '#define XXH_VERSION_NUMBER 703' >build/old-xxhash/xxhash.h
	[[ $("${CXX:-g++}" -std=gnu++20 -E -Ibuild/old-xxhash -Isrc src/core/hashes.cpp 2>&1 >/dev/null) == *'needs xxHash 0.8'* ]] ||
		say "src/core/hashes.cpp accepts 0.7.3"
)"

verdict "alerts and dashboard" "$(test/monitoring/check.py build/unpacked/usr/bin/promtool 2>&1)"

# The server reads a script in the database's encoding.
verdict "scripts are ASCII" "$(LC_ALL=C grep -rnP '[^\x00-\x7f]' --include='*.sql' sql cluster/sql || true)"

verdict "all files name the version of queen.control" "$(
	version=$(sed -nE "s/^default_version = '(.*)'$/\1/p" queen.control)
	has() { grep -qF "$2" "$1" || say "$1: no $2"; }
	has cluster/queen_cluster.control "default_version = '$version'"
	has META.json "\"version\": \"$version."
	has META.json "\"file\": \"queen--$version.sql\""
	has debian/changelog "queen ($version."
	has docs/reference/README.md "of queen, version $version."
	has docs/reference/installation.md "queen_$version."
	for f in package.json clients/node/package.json clients/python/{pyproject.toml,src/pg_queen/_version.py} clients/ruby/lib/queen/version.rb clients/go/doc.go; do
		has "$f" "\"$version."
	done
	for f in docs/reference/node.md clients/node/README.md; do has "$f" "pg-queen-$version."; done
)"

verdict "the manual has at most 72,000 words" "$(cat docs/*.md docs/*/*.md | LC_ALL=C.UTF-8 wc -w | awk '$1 > 72000')"
verdict "the guide has at most 18,000 words" "$(cat docs/guide/*.md | LC_ALL=C.UTF-8 wc -w | awk '$1 > 18000')"

perl tools/lint_sql.pl --self-test || failed=1

# ---- every header compiles alone; those of the core where no header of the server can be found ----

if ! skip headers; then
	core=$(mk -s print-core-compile) server=$(mk -s print-server-compile)
	compile_alone() { # the first line of what the compiler says
		local flags=$server
		# clang-tidy proves it of a header that its own source file includes first
		[[ $(grep -s -m 1 '^#include' "${1%.h}.cpp") != *\""${1#*src/}"\" ]] || return 0
		case $1 in src/core/*) flags=$core ;; esac
		# shellcheck disable=SC2086 # a command with its options
		if ! msg=$($flags -fsyntax-only -x c++ -include "$1" /dev/null 2>&1); then
			say "$1: $(grep -m 1 -E 'error|warning' <<<"$msg" || true)"
		fi
	}
	export core server
	export -f compile_alone say
	verdict "every header stands alone" "$(cxx src cluster | grep "\.h$" | grep -vx src/server/compat.h | # that is a part of pg.h
		xargs -r -P "$JOBS" -I{} bash -c 'compile_alone {}' | sort)"
fi

# ---- layout of the text ----

if ! skip format; then
	if our_clang clang-format; then
		verdict "clang-format" "$(cxx src cluster cli test bench/client | xargs -r clang-format --dry-run 2>&1 | grep -E 'warning|error' | head -n 50 || true)"
	elif [ -n "${CI:-}" ] && ! command -v clang-format >/dev/null; then
		verdict "clang-format" "clang-format is not installed"
	else
		say "ok clang-format # SKIP not available: clang-format $CLANG_VERSION"
	fi
fi

# ---- the scripts themselves; what shellcheck finds differs between its versions, too ----

if shellcheck --version 2>/dev/null | grep -q '^version: 0\.9\.'; then
	verdict "shellcheck" "$(own '\.sh$|^\.ci/run$' | xargs -r shellcheck -f gcc 2>&1 || true)"
elif [ -n "${CI:-}" ] && ! command -v shellcheck >/dev/null; then
	verdict "shellcheck" "shellcheck is not installed"
else
	say "ok shellcheck # SKIP not available: shellcheck 0.9"
fi

exit "$failed"
