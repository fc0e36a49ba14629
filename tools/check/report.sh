# report.sh: counts what the suites of tools/check.sh have left in build/check, and says what has failed; to be sourced.
#
# A test may be skipped only with the reason "not available: WHAT": what it needs cannot be installed, or this version of the server
# lacks it. The last lines list those. Any other skip is a failure.
# shellcheck shell=bash disable=SC2154 # the files of this folder share their variables

sum() { awk '{ n += $1 } END { print n + 0 }'; }

# count LOG SUITE: how many tests have passed and failed, from the closing lines of their runner
count() {
	local log=$1 p f failed_tests
	case ${suite_format[$2]} in
		lines)
			p=$(grep '^ok ' "$log" | grep -vc ' # SKIP') f=$(grep -c '^not ok ' "$log")
			;;
		gtest)
			p=$(sed -n 's/^\[  PASSED  \] \([0-9]*\) tests\{0,1\}\..*/\1/p' "$log" | sum)
			f=$(sed -n 's/^\[  FAILED  \] \([0-9]*\) tests\{0,1\}, listed below.*/\1/p' "$log" | sum)
			;;
		regress)
			p=$(sed -n 's/^[ #]*All \([0-9]*\) tests passed.*/\1/p' "$log" | sum)
			f=$(sed -n 's/^[ #]*\([0-9]*\) of [0-9]* tests failed.*/\1/p' "$log" | sum)
			[ "$f" = 0 ] || p=$(sed -n 's/^[ #]*\([0-9]*\) of \([0-9]*\) tests failed.*/\2 \1/p' "$log" | awk '{ print $1 - $2 }')
			;;
		prove)
			p=$(sed -n 's/^Files=[0-9]*, Tests=\([0-9]*\),.*/\1/p' "$log" | sum)
			# "t/x.pl (Wstat: 256 Tests: 3 Failed: 1)"; a file that dies may have no failed test
			read -r f failed_tests < <(sed -n 's/^t\/.*(Wstat: .*Tests: [0-9]* Failed: \([0-9]*\)).*/\1/p' "$log" |
				awk '{ f += ($1 > 0) ? $1 : 1; t += $1 } END { print f + 0, t + 0 }')
			p=$((p - failed_tests))
			;;
	esac
	say "$p $f"
}

# broken LOG SUITE: what failed, where to read of it, and how that begins
broken() {
	local log=$1 suite=$2 name
	case ${suite_format[$suite]} in
		regress) # "test push ... FAILED", "not ok 5 - push"
			sed -nE 's/^(test)? *([a-z0-9_]+) +\.\.\. FAILED.*/\2/p; s/^not ok [0-9]+ +[-+] ([a-z0-9_]+) .*/\1/p' "$log" |
				while read -r name; do say "$name: build/check/$suite/regression.diffs"; done
			grep -E -m 12 '^[-+]([^-+]|$)' "$out/$suite/regression.diffs" 2>/dev/null || true
			;;
		prove)
			sed -nE 's/^t\/(.*)\.pl +\(Wstat: .*/\1/p' "$log" |
				while read -r name; do
					say "$name: build/check/$suite/tmp_check/log/regress_log_$name"
					grep -E -m 8 -A 4 '#   Failed test|died|Bail out|^error running SQL|timed out| at .* line [0-9]+[.,]' "$out/$suite/tmp_check/log/regress_log_$name" 2>/dev/null || true
				done
			# the tests in Python have no log of their own
			grep -aE -m 12 '^# .*: got .*, expected |^  File ".*/test/|^[A-Za-z0-9_.]*(Error|errors\.[A-Za-z]*): ' "$log" || true
			;;
		gtest) sed -nE 's/^\[  FAILED  \] ([A-Za-z0-9_]+\.[A-Za-z0-9_\/]+)( \(.*)?$/\1/p' "$log" | sort -u ;;
		*)
			awk '/^not ok / { print substr($0, 8); left = 12; next } /^ok / { left = 0 } left && /^(# |    )/ { print; left-- }' "$log"
			grep -E '^[A-Za-z0-9_.]*(Error|Expired|errors\.[A-Za-z]*): ' "$log" || true
			;;
	esac
}

# overdue SUITE SECONDS: prove has had no time for its summary
overdue() {
	say "stopped after $2 seconds (SUITE_TIMEOUT)"
	grep -saLE '(^| )1\.\.[0-9]+' "$out/$1"/tmp_check/log/regress_log_* | sed 's/.*regress_log_/unfinished: /'
	grep -salE 'not ok [0-9]' "$out/$1"/tmp_check/log/regress_log_* | sed 's/.*regress_log_/failed: /'
}

# skipped LOG SUITE: the reason of each skip, after the test's name
skipped() {
	case ${suite_format[$2]} in
		prove)
			sed -nE 's|^.* t/([^ ]*)\.pl \.* skipped: |\1: |p' "$1" # a file that is skipped whole may have no log
			(cd "$out/$2/tmp_check/log" && grep -aHiE 'ok [0-9]+ (# skip|.*# todo)' regress_log_*) 2>/dev/null
			;;
		*) grep -aE '^ok .* # SKIP|^\[  SKIPPED \] [A-Za-z]' "$1" ;;
	esac | sed -E 's/^regress_log_([^:]*):.*# skip */\1: /I; s/^ok (.*) # SKIP */\1: /' | sort -u || true
}

total_passed=0 total_failed=0 table='' faults='' skips=''
# record NAME PASSED FAILED SECONDS PROCESSOR-SECONDS
record() {
	total_passed=$((total_passed + $2)) total_failed=$((total_failed + $3))
	table+=$(printf '%-20s %5d passed, %3d failed %6d s %6d s of CPU' "$@")$'\n'
}

has_succeeded() { grep -qs '^0 ' "$out/$1.end"; }

judge_suite() {
	local log=$out/$1.log rc=1 seconds=0 cpu=0 p f skip details
	touch "$log"
	[ ! -s "$out/$1.end" ] || read -r rc seconds cpu <"$out/$1.end"
	read -r p f < <(set +e; count "$log" "$1")
	if [ "$rc" != 0 ] && [ "$f" = 0 ]; then f=1; fi
	if [ "$p$f" = 00 ] && ! grep -qE '^(none of TESTS|Result: NOTESTS)| # SKIP' "$log"; then f=1 faults+="$1: no test has run"$'\n'; fi
	while read -r skip; do
		case $skip in
			*"not available: "*) skips+="SKIPPED, not available: ${skip#*not available: } ($1, ${skip%%: *})"$'\n' ;;
			*) f=$((f + 1)) faults+="$1: skipped without need: $skip"$'\n' ;;
		esac
	done < <(skipped "$log" "$1")
	record "$1" "$p" "$f" "$seconds" "$cpu"
	[ "$f" != 0 ] || return 0
	details=$(set +e
		! grep -q '^timeout: sending signal' "$log" || overdue "$1" "$seconds"
		broken "$log" "$1" | grep . || grep -m 8 'error: ' "$log" || tail -n 8 "$log")
	faults+="$1: build/check/$1.log"$'\n'$(cut -c 1-200 <<<"$details" | sed -n '1,40s/^/    /p')$'\n'
}

# A client may notice nothing of a crash, so the servers' own logs decide.
judge_server_logs() {
	local logs hits
	logs=$(find "$out" -mindepth 2 -name '*.log' | wc -l)
	[ "$logs" -gt 0 ] || return 0
	say "==== logs"
	hits=$(find "$out" -mindepth 2 -name '*.log' -exec \
		grep -HnE 'PANIC: |was terminated by signal (6|11)|TRAP:|VALGRINDERROR-BEGIN|still waiting for backend with PID [0-9]+ to accept ProcSignalBarrier' {} + || true)
	if [ -n "$hits" ]; then
		say "${hits//$TOP\//}"
		record logs 0 1 0 0
		faults+="logs: a server crashed, or valgrind found a fault; see the lines after \"==== logs\""$'\n'
	else
		say "$logs server and client logs, no crash in them"
		record logs 1 0 0 0
	fi
}

# print_summary SECONDS: also returns the verdict
print_summary() {
	say
	say "${table%$'\n'}"
	say "$1 seconds in all; the whole output of each suite is in build/check"
	if [ -n "$skips" ]; then say && say "${skips%$'\n'}"; fi
	if [ -n "$faults" ]; then say && say "Failed:" && say "${faults%$'\n'}"; fi
	say
	say "$total_passed passed, $total_failed failed"
	[ "$total_failed" = 0 ] && [ "$total_passed" -gt 0 ]
}
