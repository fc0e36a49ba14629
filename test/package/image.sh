#!/usr/bin/env bash
# image.sh base | operator | test COMMAND…: what comes before and after the steps of the Dockerfile. See dockerfile.py.
. "$(dirname "$0")/check.sh"

# What the Dockerfile may expect of PostgreSQL's image: a server without a cluster, and neither make, git nor apt's lists.
if [ "$1" = base ]; then
	set -e
	printf '#!/bin/sh\nexit 101\n' | install /dev/stdin /usr/sbin/policy-rc.d
	apt-get -q update
	remove_package make git
	install_package postgresql-common
	echo 'create_main_cluster = false' >>/etc/postgresql-common/createcluster.conf
	install_package "postgresql-$PG_MAJOR"
	mkdir /docker-entrypoint-initdb.d
	install "$here/entrypoint.sh" /usr/local/bin/docker-entrypoint.sh
	rm -rf /var/lib/apt/lists/*
	exit
fi >/dev/null

# An operator starts the server and chooses its settings.
if [ "$1" = operator ]; then
	check "the server and the entrypoint are the base's" eval "[ ! -e /usr/local/bin/postgres ] && cmp $here/entrypoint.sh /usr/local/bin/docker-entrypoint.sh"
	check_dev
	exit
fi

export PGDATA=/var/lib/postgresql/data
scripts=/docker-entrypoint-initdb.d
command=("${@:2}")
job="SELECT queen.enqueue('mail', '\"ann\"');"

# starts OPTION…: the container, and waits for its final server, which alone listens on TCP
starts() {
	as_postgres docker-entrypoint.sh "${command[@]}" "$@" >/tmp/log 2>&1 &
	until pg_isready -q -h localhost; do
		kill -0 $! 2>/dev/null || { cat /tmp/log && return 1; }
		sleep 0.2
	done
}
stop() { as_postgres pg_ctl -w stop >/dev/null 2>&1; }
anew() { stop; rm -rf "$PGDATA" "${scripts:?}"/*; }
preloads() { is "$1" postgres 'SHOW shared_preload_libraries'; }
has_job() { is 1 postgres 'SELECT count(*) FROM queen.messages'; }

check "the image has no compiler" not command -v g++ gcc cc clang
check "its folder of scripts is empty, as a mount would leave it" test -z "$(ls "$scripts")"
echo "$job SELECT queen.configure('mail', '{\"max_in_flight\": 1}');" >"$scripts/01-app.sql"
check "a script may use queen, also if the command preloads another library" starts -c shared_preload_libraries=pg_stat_statements
check "... and the server has both" preloads pg_stat_statements,queen
check "the main job runs" main_job app
check "the program finds the job of the user's script" as_postgres sh -c 'queen ls mail | grep ann'
as_postgres pg_dump postgres | gzip >/tmp/dump.sql.gz

stop
echo "shared_preload_libraries = 'auto_explain'" >>"$PGDATA/postgresql.conf"
check "the volume of another image starts" starts
check "... and keeps its library" preloads auto_explain,queen

anew
cp /tmp/dump.sql.gz "$scripts"
check "a dump is restored" starts
check "... with its job" has_job
check "... and queen is preloaded once" preloads queen

anew
printf '%s\n' 'create extension' '  queen;' "$job" "ALTER SYSTEM SET shared_preload_libraries = auto_explain;" >"$scripts/01-app.sql"
check "a script may create the extension, and preload another library" starts
check "... and has its job" has_job
check "... and its library" preloads auto_explain,queen

anew
echo 'pg_restore --version' >"$scripts/01-restore.sh"
echo "$job" >"$scripts/02-app.sql"
check "a script may use queen after the restore of a dump that lacks it" starts
check "... and has its job" has_job

anew
cat >"$scripts/01-preload.sh" <<'END'
for library in auto_explain pg_stat_statements; do
	psql -c "ALTER SYSTEM SET shared_preload_libraries = $library"
	pg_ctl -w restart
done
psql -v ON_ERROR_STOP=1 -c 'CREATE EXTENSION pg_stat_statements' -c 'TABLE pg_stat_statements'
END
echo "$job SELECT queen.configure('mail', '{\"max_in_flight\": 1}');" >"$scripts/02-app.sql"
check "a script may preload a library, restart the server and use the library, and queen stays preloaded" starts
check "... also in the final server" preloads pg_stat_statements,queen

anew
check "without scripts, the container starts" starts
check "... with the extension" is 0 postgres 'SELECT count(*) FROM queen.messages'
check_dev
