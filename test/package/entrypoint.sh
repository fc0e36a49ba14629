#!/usr/bin/env bash
# entrypoint.sh COMMAND…: stands in for docker-entrypoint.sh of PostgreSQL's image. It has the functions that tools/image uses, by their names there.
set -Eeo pipefail

_is_sourced() { [ "${BASH_SOURCE[0]}" != "$0" ]; }
docker_process_sql() { psql -X -v ON_ERROR_STOP=1 "$@"; }
docker_temp_server_start() {
	[ "${1-}" != postgres ] || shift
	pg_ctl -w -o "$(printf '%q ' "$@" -c listen_addresses=)" start
}
docker_process_init_files() {
	local file
	for file; do
		case $file in
		*.sh) bash -e "$file" ;;
		*.sql) docker_process_sql -f "$file" ;;
		*.sql.gz) gunzip -c "$file" | docker_process_sql ;;
		esac
	done
}

if ! _is_sourced; then
	if [ ! -s "$PGDATA/PG_VERSION" ]; then
		initdb --no-sync
		docker_temp_server_start "$@"
		docker_process_init_files /docker-entrypoint-initdb.d/*
		pg_ctl -w stop
	fi
	exec "$@"
fi
