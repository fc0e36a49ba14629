#!/usr/bin/env bash
# record.sh VERSION: builds a release from git's history in build/releases, and writes what it offers to released/VERSION.
. "$(dirname "$0")/../../tools/env.sh"
. "$TOP/test/compatibility/common.sh"

version=${1:?usage: test/compatibility/record.sh VERSION}
tree=$TOP/build/releases/$version
node_package=$tree/clients/node
records=$here/released/$version
[ -n "$(commit_of "$version")" ] || die "sql/released/COMMITS has no version $version"
[ ! -e "$records" ] || die "$records exists, and is frozen"

if [[ ${QUEEN_PROGRAM:-} != "$tree"/* ]]; then
	"$TOP/tools/need_npm.sh"
	[ -d "$tree" ] || unpack_release "$version" "$tree"
	compile_node "$node_package"
	"$tree/tools/with_program.sh" "$tree/tools/with_server.sh" "$here/record.sh" "$version"
	exit
fi

# write NAME: leaves out the facts that say only that a field exists, where the next says more of it
write() { sort -u | awk 'NR > 1 && !(last ~ /: / && index($0, last " ") == 1) { print last } { last = $0 } END { print last }' >"$records/$1.txt"; }

mkdir -p "$records"
program_facts "$version" | write program
proxy_facts | write proxy
for library in python django node ruby; do name_facts "$library" | write "${library}_names"; done

new_database
sql -f "$here/program/queues.sql"
for queue in mail orders stopped trimmed; do queen export "$queue" >"$records/$queue.ndjson"; done

for framework in celery django rails; do
	new_database
	sql -c "SELECT queen.create_queue('stored', 'work',
		'{\"message_ttl\": \"off\", \"dead_retention\": \"off\", \"keep_finished\": \"3650 days\", \"visibility_timeout\": \"1 h\"}')"
	application "$framework" store
	# the frameworks note the machine's name, and the paths of a stack
	queen export stored | sed -E "s|$TOP/||g; s|$CACHE/||g; s/([@ \"])$HOSTNAME\\b/\\1host/g" >"$records/$framework.ndjson"
	job_facts "$framework" "$version" | write "${framework}_jobs"
done

cd "$here/released"
sha256sum "$version"/* >>SHA256SUMS
