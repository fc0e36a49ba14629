#!/usr/bin/env bash
# worker.sh: messages a second through one queen work, with a program and a URL that do nothing.
#
#   MESSAGES=20000           for each figure; those of the log are in 1000 partitions
#   a quick look: BENCHES=worker MESSAGES=2000 make bench
#
# The program is true. The URL is a server in node on this machine, and the requests are signed. Commits are durable.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

messages=${MESSAGES:-20000} queen=${QUEEN:-queen}
QUEEN_WEBHOOK_SECRET=$(head -c 32 /dev/urandom | base64)
export QUEEN_WEBHOOK_SECRET no_proxy=127.0.0.1

exec 3< <(exec node -e 'const server = require("http").createServer((request, response) => request.resume().on("end", () => response.end()));
	server.listen(0, "127.0.0.1", () => console.log(process.pid, server.address().port))')
read -r -u 3 endpoint port || die "node does not start"
trap 'kill "$endpoint"; rm -rf "$dir"' EXIT

# rate KIND CONCURRENCY ARGUMENT…
rate() {
	local send="enqueue('q', jsonb_build_object('n', n))" start
	[ "$1" = work ] || send="push('q', jsonb_build_object('n', n), (n % 1000)::text)"
	execute "SELECT count(queen.$send) FROM generate_series(1, $messages) n"
	start=$EPOCHREALTIME
	[ "$("$queen" work q -n "$messages" -c "${@:2}" | grep -c '"completed"')" = "$messages" ] || die "not all were completed"
	awk -v n="$messages" -v from="$start" -v to="$EPOCHREALTIME" 'BEGIN { printf "%.0f\n", n / (to - from) }'
	execute "SELECT queen.drop_queue('q')"
}

head_row queue concurrency "program, messages/s" "URL, messages/s"
for kind in work log; do
	for concurrency in 1 8 64; do
		program=$(rate "$kind" "$concurrency" -- true)
		url=$(rate "$kind" "$concurrency" --url "http://127.0.0.1:$port/")
		row "$kind" "$concurrency" "$program" "$url"
	done
done
