#!/usr/bin/env bash
# lint.sh: no worker keeps its own version of what the server decides. Prints "ok …" and "not ok …".
. "$(dirname "$0")/../../tools/env.sh"
cd "$TOP"

workers=(cli/src/worker clients/python/src/pg_queen/{_worker,celery} clients/node/src/worker clients/ruby/lib/queen/worker* examples/{java,php}
	clients/go/{loop,holding,lease,protocol,worker}.go)
libraries=(cli/src/worker clients/{python/src,node/src,ruby/lib} clients/go examples/{java,php})

# absent WHAT PATTERN PATH…: a path that has moved is a finding, too
absent() { verdict "$1" "$(grep -rnIE -- "$2" "${@:3}" 2>&1 || true)"; }

# one line of config.ts only lists settings that node-postgres knows
listed="/config\.ts:[0-9]*:  'statement_timeout', 'lock_timeout', "
verdict "no worker sets lock_timeout" "$(grep -rnI lock_timeout "${libraries[@]}" 2>&1 | grep -v "$listed" || true)"
# elsewhere, the libraries show it to the application
absent "no worker reads last_error" '\blast_error' "${workers[@]}"
absent "no worker has a table of delays" \
	"retry_(delay_base|delay_max|jitter)['\"]? *(:|=>|=) *['\"]?[0-9]|(interval|float8)\[\]\) *\[|DELAYS\b" "${libraries[@]}"
# Celery's commands and replies are no jobs, and are read with queen.pop
absent "workers take and end jobs only by the protocol" \
	'queen\.(dequeue|nack|reject|retry|postpone|change_visibility|extend|heartbeat)\w*\(' "${workers[@]}"

exit "$failed"
