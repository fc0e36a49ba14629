#!/usr/bin/env bash
# upgrade.sh OLD.deb NEW.deb: the package is replaced while producers and consumers work; no transaction may fail for it,
# and every message is delivered once, in its order. Once with queen preloaded, once without, and once in a cluster.
. "$(dirname "$0")/check.sh"
old=$1 new=$2
version_of() { dpkg-deb -f "$1" Version | cut -d. -f1,2; }
from=$(version_of "$old") to=$(version_of "$new")

# await QUERY: until it is true. The limit only ends a hang.
await() {
	local end=$((SECONDS + 600))
	until is t "$database" "$1" >/dev/null; do
		if [ "$SECONDS" -ge "$end" ] || ! kill -0 "$load"; then is t "$database" "$1"; return; fi
		sleep 0.2
	done
}

# Until every session of the load is new, and so has the library of the moment, and then all consumers have got new messages.
load_goes_on() {
	local now last
	now=$(sql "$database" 'SELECT now()') &&
		await "SELECT count(*) = 0 FROM pg_stat_activity WHERE application_name = 'load' AND backend_start < '$now'" &&
		await "SELECT count(*) > 0 FROM sent WHERE partition = 'p0'" &&
		last=$(sql "$database" "SELECT max(n) FROM sent WHERE partition = 'p0'") &&
		await "SELECT count(DISTINCT consumer_group) = 3 FROM received WHERE partition = 'p0' AND n > $last + 100"
}

# step NAME COMMAND…: under load
step() {
	check "$from, $way: $1" "${@:2}"
	check "$from, $way: … and the load goes on" load_goes_on
}
switch_to() { install_package --allow-downgrades "$1" && find_major && restart; }

check "$from installs" install_package "$old" python3-psycopg2
find_major

for way in preloaded "not preloaded"; do
	database=${way// /_}
	if [ "$way" = preloaded ]; then preload; else no_preload; fi
	check "$from, $way: the server starts" switch_to "$old"
	sql postgres "CREATE DATABASE $database"
	check "$from, $way: CREATE EXTENSION" sql "$database" "CREATE EXTENSION queen VERSION '$from'"
	rm -f /tmp/stop
	as_postgres python3 "$here/load.py" "$database" >/tmp/load.log 2>&1 &
	load=$!
	check "$from, $way: the load runs" load_goes_on

	step "the package of $to installs" install_package "$new"
	if [ "$way" = preloaded ]; then
		step "the server restarts" restart
		step "until the update, the old package may come back" switch_to "$old"
		step "and the new one again" switch_to "$new"
	fi
	step "ALTER EXTENSION queen UPDATE" sql "$database" 'ALTER EXTENSION queen UPDATE'
	check "$from, $way: the extension is $to" is "$to" "$database" "SELECT extversion FROM pg_extension WHERE extname = 'queen'"

	touch /tmp/stop
	wait "$load"
	check "$from, $way: no transaction failed, every message came once and in order" [ "$?" = 0 ]
	sed 's/^/# /' /tmp/load.log
done

check "$from installs again, with PL/Proxy" install_package --allow-downgrades "$old" "postgresql-$major-plproxy"
PATH=/usr/lib/postgresql/$major/bin:$PATH QUEEN_SERVER_DATA=~postgres python3 -B "$here/../cluster/update.py" "$from" dpkg --install "$new"
