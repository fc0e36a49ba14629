#!/usr/bin/env bash
# image.sh base | test COMMAND…: what comes before and after the steps of the Dockerfile. See dockerfile.py.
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
	rm -rf /var/lib/apt/lists/*
	exit
fi >/dev/null

# What its entrypoint does with a new volume: initdb, the scripts on a temporary server, and then the command.
export PGDATA=/var/lib/postgresql/data
check "the image has no compiler" not command -v g++ gcc cc clang
check "initdb" as_postgres initdb
check "the server starts without the image's command" as_postgres pg_ctl -l /tmp/log start
check "and preloads queen" is queen postgres 'SHOW shared_preload_libraries'
echo "SELECT queen.enqueue('mail', '\"ann\"')" >/docker-entrypoint-initdb.d/01-app.sql
for file in /docker-entrypoint-initdb.d/*; do check "${file##*/} runs" as_postgres psql -X -v ON_ERROR_STOP=1 -f "$file"; done
check "the server stops" as_postgres pg_ctl stop

sed -i /queen/d "$PGDATA/postgresql.conf"
as_postgres "${@:2}" 2>/tmp/log &
check "the image's command starts the server" eventually pg_isready
check "and preloads queen, also for the volume of another image" is queen postgres 'SHOW shared_preload_libraries'
check "the main job runs" main_job app
check "the program finds the job of the user's script" as_postgres sh -c 'queen ls mail | grep ann'
check_dev
