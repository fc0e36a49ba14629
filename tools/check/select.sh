# select.sh: which suites and test files a run of tools/check.sh has; to be sourced after suites.sh.
# shellcheck shell=bash disable=SC2154 # the files of this folder share their variables

# of_tiers "TIER…" FILE…: the files whose line "tier: NAME" names one of these
of_tiers() { grep -lE "^(#|//) tier: (${1// /|})\$" "${@:2}" || [ $? = 1 ]; }

# Prints the files that no suite would run, which nobody would notice.
list_stray_tests() {
	local name tiered=(test/{specs/*.spec,t/*.pl,unit/*_test.cpp,cli/*_test.{py,js}})
	mapfile -t -O ${#tiered[@]} tiered < <(grep -l --exclude='*_test.cpp' '^// tier: ' test/unit/*.cpp)
	grep -cE '^(#|//) tier: (quick|more|long)$' "${tiered[@]}" |
		sed '/:1$/d; s/:[0-9]*$/: needs one comment "tier: quick", "tier: more" or "tier: long"/'
	{ grep -sIlE '^(#|//) tier: ' test/{unit,cli}/*; printf '%s\n' test/{sql,specs,t}/*; } | grep -v '[~#]$' |
		grep -vxFf <(printf '%s\n' "${tiered[@]}" test/{sql/*.{sql,inc},t/*.pm}) | sed 's/$/: is not named like the tests beside it/'
	of_tiers quick test/cli/*_test.js | sed 's/$/: needs a browser, so it cannot be quick/'
	names test/cli/*_test.{py,js} | sort | uniq -d | sed 's|.*|test/cli/&.js: has the name of a Python test|'
	for name in $(names test/clients/*.sh); do is_among "client_$name" "${all_suites[@]}" || say "test/clients/$name.sh: has no suite client_$name"; done
	for name in $(names test/sql/*.sql); do
		grep -qE "^test:(.*[[:space:]])?$name([[:space:]]|\$)" test/regress.schedule || say "test/sql/$name.sql: is not in test/regress.schedule"
	done
}

# files_of SUITE: its tests, if they can be chosen by name
files_of() {
	case $1 in
		regress*) if [ "$CHECK_TIERS" = quick ]; then grep -Lx -e '-- tier: more' test/sql/*.sql; else printf '%s\n' test/sql/*.sql; fi ;;
		isolation) printf '%s\n' test/specs/*.spec ;;
		isolation_hotlist) of_tiers "$CHECK_TIERS" test/specs/*.spec ;;
		tap_long) of_tiers long test/t/*.pl | xargs grep -Lx '# suite: tap_release' ;;
		tap_release) grep -lx '# suite: tap_release' test/t/*.pl ;;
		tap*) of_tiers "${suite_tier[$1]}" test/t/*.pl ;;
	esac
}

# selects WORD NAME: does this word of TESTS mean that test?
selects() {
	local word=${1##*/}
	[[ ${word%.*} == "$2" || ($word == [0-9][0-9][0-9] && $2 == "$word"_*) ]]
}

# tests_of SUITE…: the names of their tests that TESTS asks for
tests_of() {
	local suite name word
	for suite; do
		# shellcheck disable=SC2046 # a list
		for name in $(names $(files_of "$suite")); do
			for word in ${TESTS:-$name}; do
				! selects "$word" "$name" || { say "$name" && break; }
			done
		done
	done
}

is_among() { [[ " ${*:2} " == *" $1 "* ]]; }

# has_chosen_tier SUITE: two suites have files of several tiers
has_chosen_tier() {
	case $1 in
		build) ;;
		isolation_hotlist) [ -n "$(files_of "$1")" ] ;;
		unit) [ -n "$(of_tiers "${CHECK_TIERS% long}" test/unit/*_test.cpp)" ] ;;
		*) is_among "${suite_tier[$1]}" "$CHECK_TIERS" ;;
	esac
}

# select_suites OPTION: sets suites, in the order of suites.sh, and CHECK_TIERS
select_suites() {
	local suite word stray
	SUITES=$(xargs <<<"${SUITES:-}") TESTS=$(xargs <<<"${TESTS:-}") WITHOUT=$(xargs <<<"${WITHOUT:-}")
	case $1 in
		'') CHECK_TIERS=quick ;;
		--rest) CHECK_TIERS="more long" ;;
		--all) CHECK_TIERS="quick more long" ;;
		*) die "usage: tools/check.sh [--all | --rest | --list]" ;;
	esac
	[ -z "${SUITES:-}${TESTS:-}" ] || CHECK_TIERS="quick more long"
	export CHECK_TIERS
	stray=$(list_stray_tests || true)
	[ -z "$stray" ] || die "these tests would never run:"$'\n'"$stray"

	for suite in $SUITES $WITHOUT; do is_among "$suite" "${all_suites[@]}" || die "no such suite: $suite; tools/check.sh --list prints them"; done
	suites=()
	for suite in "${all_suites[@]}"; do
		if [ -n "$SUITES" ]; then
			is_among "$suite" "$SUITES" || continue
		elif [ -n "${TESTS:-}" ]; then
			[ "$suite" = build ] || [ -n "$(tests_of "$suite")" ] || continue
		elif ! has_chosen_tier "$suite" || is_among "$suite" "$WITHOUT"; then
			continue
		fi
		suites+=("$suite")
	done
	[ ${#suites[@]} -gt 0 ] || die "no suite is chosen"

	for word in ${TESTS:-}; do
		[ -n "$(TESTS=$word tests_of "${suites[@]}")" ] ||
			die "TESTS: \"$word\" names no test in test/sql, test/specs or test/t that belongs to the chosen suites"
	done
}
