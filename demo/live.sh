#!/usr/bin/env bash
# live.sh COMMAND…: keeps the small shop of live.sql busy for as long as COMMAND runs. "make demo UI=1" runs "queen ui" so.
#
# Some things go wrong on purpose: mails fail, a partition of the orders is blocked, and nobody works on the invoices.
set -euo pipefail

[[ $# -gt 0 && -n ${PGHOST:-} ]] || { echo "usage: tools/with_server.sh demo/live.sh COMMAND…" >&2 && exit 2; }
psql -qX -v ON_ERROR_STOP=1 -o /dev/null -f "$(dirname "$0")/live.sql"

# A procedure does not notice that its client has gone.
stop() { psql -qX -o /dev/null -c "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'CALL shop.%'"; }
trap stop EXIT
play() { PGAPPNAME=$1 psql -qX -c "CALL shop.$2" 2>&1 | { grep '^ERROR' | grep -v 'canceling statement' >&2 || true; } & }

play storefront "produce()"
play mailer-1 "work('{mail}', 0.2)"
play mailer-2 "work('{mail}', 0.2)"
play webhooks-1 "work('{webhooks}', 0.6)"
play webhooks-2 "work('{webhooks}', 0.6)"
play batch-1 "work('{thumbnails,reports}', 0.2)"
for group in billing shipping search-index; do
	play "$group" "consume('orders', '$group')"
done
play analytics "consume('page-views', 'analytics')"
"$@"
