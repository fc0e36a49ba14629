#!/usr/bin/env bash
# record.sh VERSION: builds a release from git's history in build/releases, and writes what it stores to released/VERSION.
. "$(dirname "$0")/../../tools/env.sh"
. "$TOP/test/compatibility/common.sh"

version=${1:?usage: test/compatibility/record.sh VERSION}
tree=$TOP/build/releases/$version
records=$here/released/$version
[ -n "$(commit_of "$version")" ] || die "sql/released/COMMITS has no version $version"
[ ! -e "$records" ] || die "$records exists, and is frozen"

if [ -z "${QUEEN_SERVER_PID:-}" ]; then
	[ -d "$tree" ] || unpack_release "$version" "$tree"
	"$tree/tools/with_program.sh" "$tree/tools/with_server.sh" "$here/record.sh" "$version"
	exit
fi

mkdir -p "$records"
new_database
sql -f "$here/queues.sql"
for queue in mail orders stopped trimmed; do queen export "$queue" >"$records/$queue.ndjson"; done

for framework in celery django rails; do
	new_database
	sql -c "SELECT queen.create_queue('stored', 'work',
		'{\"message_ttl\": \"off\", \"dead_retention\": \"off\", \"keep_finished\": \"3650 days\", \"visibility_timeout\": \"1 h\"}')"
	application "$framework" store
	# the frameworks note the machine's name, and the paths of a stack
	queen export stored | sed -E "s|$TOP/||g; s|$CACHE/||g; s/([@ \"])$HOSTNAME\\b/\\1host/g" >"$records/$framework.ndjson"
	job_facts "$framework" "$version" | sort -u >"$records/${framework}_jobs.txt"
done

cd "$here/released"
sha256sum "$version"/* >>SHA256SUMS
