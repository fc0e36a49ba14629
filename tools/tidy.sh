#!/usr/bin/env bash
# tidy.sh [FILE…]: clang-tidy over src/, cluster/, cli/ and bench/client/, all cores at a time. Files whose text, headers and rules are as they were when they
# last passed are not looked at again (QUEEN_CACHE/tidy keeps the sums). Prints "ok NAME" or "not ok NAME" and the findings.
#
#   TIDY_NODES=225000   how many states of each function the analyzer explores. CI sets less
#   TIDY_BATCH=1        how many files are checked as one. Most of a file's time goes into the headers that all share, so CI sets more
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
# clang-tidy looks for its rules above the file that it is given.
mkdir -p build/tidy/{src,cluster,cli}
cp cli/.clang-tidy build/tidy/cli/

includes() { printf '#include "%s"\n' "$@"; }

# shellcheck disable=SC2086 # a command with its options
is_clean() { findings=$(clang-tidy --quiet --warnings-as-errors='*' "$1" -- ${flags#* } 2>/dev/null) && [ -z "$findings" ]; }

# check FILE…: files that do not pass together, if only because their local names clash, are split up. Only a single file can fail.
check() {
	local file findings blamed=() others=() rc=0
	if [ $# = 1 ]; then
		is_clean "$1" || { printf 'not ok tidy %s\n%s\n' "$1" "$findings" && return 1; }
		return
	fi
	# The analyzer enters included sources only from a file with this name.
	local unit=build/tidy/${1%%/*}/UnifiedSource$$.cpp
	includes "$@" >"$unit"
	# shellcheck disable=SC2086
	{ findings=$($flags -fsyntax-only -w -ferror-limit=0 "$unit" 2>&1) && is_clean "$unit"; } || rc=1
	rm "$unit"
	[ "$rc" = 1 ] || return 0

	for file; do
		if grep -q "$file:[0-9:]* error: " <<<"$findings"; then blamed+=("$file"); else others+=("$file"); fi
	done
	if [ ${#blamed[@]} = 0 ] || [ ${#others[@]} = 0 ]; then others=("${@:1:$#/2}") blamed=("${@:$#/2+1}"); fi
	check "${others[@]}"
	rc=$?
	check "${blamed[@]}" && return "$rc"
}

# tidy FILE…: all of one part
tidy() {
	local flags=$server sum
	case $1 in src/core/*) flags=$core ;; cluster/*) flags+=" -idirafter $libpq" ;; cli/* | bench/*) flags=$cli ;; esac
	# The checks walk the standard library's templates too, unless these are parsed only when they are used.
	flags+=" -iquote . -fdelayed-template-parsing -Xclang -analyzer-config -Xclang max-nodes=${TIDY_NODES:-225000}"
	# shellcheck disable=SC2086 # a command with its options
	sum=$({ cat .clang-tidy cli/.clang-tidy "$@" && echo "$flags" && includes "$@" | $flags -E -C -x c++ -; } 2>/dev/null | sha256sum | cut -d" " -f1)
	[ -e "$passed/$sum" ] || check "$@" || return
	touch "$passed/$sum"
	printf 'ok tidy %s\n' "$@"
}

# One line for each batch. Its files have the same compiler options and rules.
batches() {
	printf '%s\n' "${files[@]}" | awk -v size="${TIDY_BATCH:-1}" '
		{ part = match($0, /^(src\/core|src|cluster|cli)\//) ? substr($0, 1, RLENGTH) : $0; batch[part] = batch[part] " " $0 }
		++count[part] % size == 0 { print batch[part]; delete batch[part] }
		END { for (part in batch) print batch[part] }'
}

export core server cli libpq passed
export -f includes is_clean check tidy
batches | xargs -P "$JOBS" -L 1 bash -c 'tidy "$@"' bash || exit 1
