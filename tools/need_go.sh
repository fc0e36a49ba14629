#!/usr/bin/env bash
# need_go.sh: prints the directory of the newest Go's programs. Only Debian unstable has that Go, so its packages are unpacked, not
# installed. They are kept in QUEEN_CACHE/go; delete that to get newer ones. Libraries come from Go's module proxy.
. "$(dirname "$0")/env.sh"

go=$CACHE/go
if [ ! -d "$go" ]; then
	mkdir -p "$CACHE"
	work=$(mktemp -d "$go.XXXXXX")
	trap 'rm -rf "$work"' EXIT
	unpack_from sid "$work" '^golang-' golang-go >&2
	chmod 755 "$work"
	mv -T "$work" "$go"
fi
say "$("$go/usr/bin/go" env GOROOT)/bin"
