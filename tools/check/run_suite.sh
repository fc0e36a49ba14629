#!/usr/bin/env bash
# run_suite.sh SUITE: runs one suite for tools/check.sh. Leaves its output in build/check/SUITE.log, and in SUITE.end its exit
# status, its seconds, and the seconds of processor time that it and its servers have used.

# pg_ctl orphans its server. As a subreaper (prctl 36), this process adopts it, and so learns its processor time.
if [ $# = 1 ]; then
	exec perl -e 'eval { require "syscall.ph"; syscall(&SYS_prctl, 36, 1) }; exec { $ARGV[0] } @ARGV' "$0" "$1" supervise
fi
. "$(dirname "$0")/../env.sh"
cd "$TOP" || exit
. tools/check/suites.sh
. tools/check/select.sh
. tools/check/servers.sh
suite=$1 log=$out/$1.log

if [ "$2" = run ]; then
	"suite_$suite"
	exit
fi

exec {running}<"$run" && flock --shared "$running"
say "==== $suite: ${suite_about[$suite]}"
limit=0 rc=0
! has_servers "$suite" || limit=${SUITE_TIMEOUT:-3300}
[ "$suite" != mixed_hour ] || limit=${SUITE_TIMEOUT:-4500}

: >"$log"
set -m # otherwise the tests would inherit an ignored SIGINT
timeout --verbose --kill-after=30 "$limit" tools/check/run_suite.sh "$suite" run >>"$log" 2>&1 </dev/null {running}<&- &
pid=$!
set +m
stop() {
	kill "$pid"
	kill -QUIT "$(head -n 1 "$run/out/$suite/instance/data/postmaster.pid")" || true # it would wait for its queries
	while kill -0 -- "-$pid"; do sleep 0.1; done
	exit 130
} 2>/dev/null
trap stop TERM
[ "$CHECK_ALONE" = 0 ] || tail -n +1 -s 0.1 --pid="$pid" -f "$log" &
wait "$pid" || rc=$?
wait

read -ra stat </proc/$$/stat
say "$rc $SECONDS $(((stat[15] + stat[16]) / $(getconf CLK_TCK)))" >"$out/$suite.end"
[ "$CHECK_ALONE" = 1 ] || { flock 9 && say "==== $suite: its output" && cat "$log"; } 9<"$out"
