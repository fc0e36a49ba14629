#!/usr/bin/env bash
# memory.sh: the shared memory that preloading queen adds to a server with stock settings, and to larger ones.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

tools=$(realpath "$(dirname "$0")/../tools")
chmod 755 "$dir"
mkdir "$dir/data"
[ "$(id -u)" != 0 ] || chown "$("$tools/as_user.sh" --name)" "$dir/data"
server() { (cd / && "$tools/as_user.sh" "$(command -v "$1")" "${@:2}" -D "$dir/data"); }
server initdb --no-sync --no-locale --auth=trust >/dev/null

# row TITLE BAR OPTION…: sets added, in MB
row() {
	local without with
	without=$(server postgres -C shared_memory_size -c log_min_messages=fatal "${@:3}")
	with=$(server postgres -C shared_memory_size -c log_min_messages=fatal -c shared_preload_libraries=queen "${@:3}")
	added=$((with - without))
	printf '| %s | %s MB | %s MB | %s MB | %s |\n' "$1" "$without" "$with" "$added" "$2"
}

printf '| settings | without queen | with queen | difference | bar |\n|---|---|---|---|---|\n'
row stock '≤ 64 MB'
stock=$added
for setting in max_connections=1000 shared_buffers={256MB,512MB,1GB,8GB}; do
	row "${setting/=/ = }" '' -c "$setting"
done
((stock <= 64)) || die "queen reserves $stock MB on stock settings"
