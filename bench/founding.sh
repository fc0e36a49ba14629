#!/usr/bin/env bash
# founding.sh: what a dedup key adds to a message, in the shape of the run that the Queen broker 1.0 has published.
#
#   REPS=5 pairs of runs, MESSAGES=1000000 in each
#
# 200 partitions, pushes of 100 messages of 256 bytes, a window of 60 s, pops of 1,000 with explicit acknowledgements, durable commits.
# As there, a message is one repeated character, so the run without keys is the cheapest that keys can be compared with. Processor time
# is that of the whole server, and includes removing all messages and keys, and a vacuum.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

reps=${REPS:-5} messages=${MESSAGES:-1000000}
build_client

# turn DEDUP
turn() (
	use_database founding
	execute "SELECT queen.create_queue('q', 'log', '{\"dedup_window\": 60, \"completed_retention\": 0}')" "SELECT queen.subscribe('q', 'g')" CHECKPOINT
	wal_before=$(wal_position) cpu_before=$(server_cpu)
	"$client" founding messages="$messages" dedup="$1"
	execute "SELECT queen.configure('q', '{\"dedup_window\": 0}')" "CALL queen.maintain()" VACUUM
	note "cpu$1" "$(quotient $(($(server_cpu) - cpu_before)) "$messages")"
	note "wal$1" "$(quotient $(($(wal_position) - wal_before)) "$messages")"
	dropdb --force founding
)

for ((i = 0; i < reps; i++)); do
	turn $((i % 2))
	turn $((1 - i % 2))
done
head_row "for a message" "with keys" without ratio range bar
row "processor time, µs" "$(median cpu1 2)" "$(median cpu0 2)" "$(compared cpu1 cpu0 | cut -d ' ' -f 5-)" "≤ 1.5"
row "WAL, bytes" "$(median wal1)" "$(median wal0)" "" "" "≤ 64"
