# entrypoint.sh: what the image adds to PostgreSQL's docker-entrypoint.sh, which sources it before it begins.
# shellcheck shell=bash

eval "official_$(declare -f docker_process_init_files)"

# queen_mentions PATTERN FILE: outside comments
queen_mentions() {
	grep -qaiE "$1" <(
		case $2 in
		*.gz) gunzip -c "$2" ;;
		*.xz) xzcat "$2" ;;
		*.zst) zstd -dc "$2" ;;
		*) cat "$2" ;;
		esac 2>/dev/null | sed -E '/^\s*(--|#)/d'
	)
}

queen_create() { docker_process_sql -q -c 'SET client_min_messages = warning' -c 'CREATE EXTENSION IF NOT EXISTS queen'; }

# A dump or a script that creates the extension or its schema fails if they are there. So if the folder may have one, the extension
# waits for the first other script that uses it.
docker_process_init_files() {
	local queen_creates='create\s+(extension|schema)(\s+"?queen\b|\s*$)|\bpg_restore\b' queen_file queen_waits=
	while IFS= read -r -d '' queen_file; do
		! queen_mentions "$queen_creates" "$queen_file" || queen_waits=yes
	done < <(find -L "$@" -type f -print0 2>/dev/null)
	[ -n "$queen_waits" ] || queen_create
	for queen_file; do
		if [[ -n $queen_waits && $queen_file =~ \.(sh|sql(\.(gz|xz|zst))?)$ ]] && queen_mentions '\bqueen(\.|\s+[a-z])' "$queen_file" &&
			! queen_mentions "$queen_creates" "$queen_file"; then
			queen_create
		fi
		official_docker_process_init_files "$queen_file"
	done
	# the scripts may have dropped the database
	queen_create || true
}
