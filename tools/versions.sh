#!/usr/bin/env bash
# versions.sh [--skips-pass] [VERSION…]: the tests on every PostgreSQL from 15 to 19; all of them if none is named. The last line is
# "N passed, N failed"; the exit status says the same.
#
# 15 (bookworm), 17 (trixie), 18 (sid) and 19 (experimental) each run on a fresh system of their own (tools/fresh.sh: root, debootstrap,
# some minutes), with that system's g++ and clang++. No Debian has 16: its server comes from conda-forge by micromamba, and is
# tried here, in a copy of the checkout. All get the files as they are here, warnings being errors, one after the other.
# SUITES, TESTS and the others of tools/check.sh are passed on. The output of each is in build/versions. One that takes longer than
# VERSION_TIMEOUT seconds (1800) has failed.
#
# Each leaves the dump of a server at work to the newer ones after it, which restore it (tests 021_dump and 022_restore); one that
# leaves none has failed. QUEEN_DUMPS names a directory below build that may have dumps of other versions already.
#
# A version that could not be tried (no root, no network, a package that is not there) has failed; with --skips-pass (CI, which
# may run where nothing of this is possible) it is reported, and not counted.
. "$(dirname "$0")/env.sh"
cd "$TOP"

skips_pass='' versions=()
for arg in "$@"; do
	case $arg in
		--skips-pass) skips_pass=1 ;;
		15 | 16 | 17 | 18 | 19) versions+=("$arg") ;;
		*) die "no such version: $arg" ;;
	esac
done
[ ${#versions[@]} -gt 0 ] || versions=(15 16 17 18 19)
declare -A suite_of=([15]=bookworm [16]=conda-forge [17]=trixie [18]=sid [19]=experimental)

# what "make check" runs, unless the caller says
[ -n "${SUITES:-}${TESTS:-}" ] || SUITES="build unit demo regress isolation tap tap_more tap_long docs"
export SUITES="${SUITES:-}" WERROR=1

if [ -z "${QUEEN_DUMPS:-}" ]; then
	export QUEEN_DUMPS=build/versions/dumps
	rm -rf "$QUEEN_DUMPS"
fi
mkdir -p build/versions "$QUEEN_DUMPS"
leaves_dump=''
[ -n "${TESTS:-}" ] || case " $SUITES " in *" tap "*) leaves_dump=1 ;; esac

# conda_forge VERSION: the tests in a copy of the checkout, on a server of their own that conda-forge has built
conda_forge() {
	local dir rc=0
	dir=$(mktemp -d /var/tmp/queen-conda.XXXXXX)
	chmod 755 "$dir"
	mkdir "$dir/queen"
	git -c safe.directory="$TOP" ls-files -z --cached --others --exclude-standard | { xargs -0 ls -d 2>/dev/null || true; } | tar -c -T - | tar -x -C "$dir/queen"
	if micromamba create -y -q -p "$dir/server" -c conda-forge "postgresql=$1" >"$dir/log" 2>&1; then
		env PG_PRIVATE=1 PG_CONFIG="$dir/server/bin/pg_config" QUEEN_DUMPS="$TOP/$QUEEN_DUMPS" \
			timeout --kill-after=30 "${VERSION_TIMEOUT:-1800}" "$dir/queen/tools/check.sh" || rc=$?
	else
		tail -n 5 "$dir/log"
		say "need.sh: failed: micromamba create"
	fi
	rm -rf "$dir"
	return "$rc"
}

# possible VERSION: prints what keeps this machine from it
possible() {
	if [ "${suite_of[$1]}" != conda-forge ]; then
		tools/fresh.sh --possible --suite="${suite_of[$1]}" 2>&1
	elif ! command -v micromamba; then
		say "micromamba is not installed" && return 1
	fi
}

# run VERSION
run() {
	if [ "${suite_of[$1]}" = conda-forge ]; then
		conda_forge "$1"
	else
		PG_MAJOR=$1 tools/fresh.sh --suite="${suite_of[$1]}" --worktree --carry="$QUEEN_DUMPS" --limit="${VERSION_TIMEOUT:-1800}" check
	fi
}

passed=0 failures=0 table=''
for v in "${versions[@]}"; do
	suite=${suite_of[$v]} log=build/versions/$v.log start=$SECONDS skipped=''
	say "versions.sh: ==== PostgreSQL $v on $suite, dumps at hand: $(names "$QUEEN_DUMPS"/* | tr '\n' ' ')"
	if ! skipped=$(possible "$v"); then
		skipped=${skipped:-no reason was given}
	else
		skipped=''
		run "$v" 2>&1 | tee "$log" || true
		result=$(grep -E '^[0-9]+ passed, [0-9]+ failed$' "$log" | tail -n 1) || result=
		if [ -z "$result" ] && grep -q '^need.sh: failed: ' "$log"; then
			skipped="its packages cannot be installed"
		elif [ -z "$result" ]; then
			result="0 passed, 1 failed" # it ended before it could say
		fi
	fi
	if [ -n "$skipped" ]; then
		table+="PostgreSQL $v on $suite: SKIPPED, $skipped"$'\n'
		[ -n "$skips_pass" ] || failures=$((failures + 1))
		continue
	fi
	read -r p _ f _ <<<"$result"
	if [ -n "$leaves_dump" ] && [ ! -d "$QUEEN_DUMPS/$v" ]; then
		say "versions.sh: PostgreSQL $v has left no dump" | tee -a "$log"
		f=$((f + 1))
	fi
	passed=$((passed + p)) failures=$((failures + f))
	table+=$(printf 'PostgreSQL %s on %-12s %5d passed, %3d failed %6d s' "$v" "$suite" "$p" "$f" $((SECONDS - start)))$'\n'
done

say
say "${table%$'\n'}"
say "$passed passed, $failures failed"
[ "$failures" = 0 ]
