#!/usr/bin/env bash
# memory.sh: the shared memory that preloading queen adds to a server with stock settings, and to larger ones.
. "$(dirname "$0")/common.sh"

use_stock_server

# megabytes SETTING…: the server's shared memory with them
megabytes() {
	printf '%s\n' "$@" >"$QUEEN_SERVER_DATA/postgresql.auto.conf"
	restart_server
	answer "SELECT setting FROM pg_settings WHERE name = 'shared_memory_size'"
}

# row SETTING BAR: sets added, in MB
row() {
	local without with
	without=$(megabytes "$1" "shared_preload_libraries = ''")
	with=$(megabytes "$1")
	added=$((with - without))
	printf '| %s | %s MB | %s MB | %s MB | %s |\n' "${1:-stock}" "$without" "$with" "$added" "$2"
}

printf '| settings | without queen | with queen | difference | bar |\n|---|---|---|---|---|\n'
row '' '≤ 64 MB'
stock=$added
for setting in 'max_connections = 1000' 'shared_buffers = '{256MB,512MB,1GB}; do
	row "$setting" ''
done
((stock <= 64)) || die "queen reserves $stock MB on stock settings"
