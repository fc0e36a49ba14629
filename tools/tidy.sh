#!/usr/bin/env bash
# tidy.sh [FILE…]: clang-tidy over src/, cluster/, cli/ and bench/client/, all cores at a time. A file whose text, headers and rules are as they were when it
# last passed is not looked at again (QUEEN_CACHE/tidy keeps the sums). Prints "ok NAME" or "not ok NAME" and the findings.
#
#   TIDY_NODES=225000   how many states of each function the analyzer explores. Its default takes most of the time; CI sets less
. "$(dirname "$0")/env.sh"
cd "$TOP"

command -v clang-tidy >/dev/null || die "clang-tidy is not installed: tools/need.sh lint"
our_clang clang-tidy || { say "ok tidy # SKIP not available: clang-tidy $CLANG_VERSION"; exit 0; }
if [ $# -eq 0 ]; then mapfile -t files < <(find src cluster cli bench/client -name '*.cpp' | sort); else files=("$@"); fi

passed=$CACHE/tidy
mkdir -p "$passed"
find "$passed" -type f -mtime +30 -delete
core=$(CXX=clang++ WERROR='' mk -s print-core-compile) server=$(CXX=clang++ WERROR='' mk -s print-server-compile)
libpq=$(pg --includedir)
cli=$(CXX=clang++ WERROR='' mk -s -C cli BUILD=../build/cli-tidy print-compile)
tidy() {
	local file=$1 flags=$server sum findings
	case $file in src/core/*) flags=$core ;; cluster/*) flags+=" -idirafter $libpq" ;; cli/* | bench/*) flags=$cli ;; esac
	flags+=" -Xclang -analyzer-config -Xclang max-nodes=${TIDY_NODES:-225000}"
	# shellcheck disable=SC2086 # a command with its options
	sum=$({ cat .clang-tidy cli/.clang-tidy && echo "$flags" && $flags -E -C "$file"; } 2>/dev/null | sha256sum | cut -d" " -f1)
	if [ -e "$passed/$sum" ]; then
		echo "ok tidy $file"
		return
	fi
	# The checks walk the standard library's templates too, unless these are parsed only when they are used.
	# shellcheck disable=SC2086
	if findings=$(clang-tidy --quiet --warnings-as-errors='*' "$file" -- ${flags#* } -fdelayed-template-parsing 2>/dev/null) && [ -z "$findings" ]; then
		touch "$passed/$sum"
		echo "ok tidy $file"
	else
		printf 'not ok tidy %s\n%s\n' "$file" "$findings"
		return 1
	fi
}
export core server cli libpq passed
export -f tidy
rc=0
printf '%s\n' "${files[@]}" | xargs -P "$JOBS" -I{} bash -c 'tidy {}' || rc=1
exit "$rc"
