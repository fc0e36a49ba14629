#!/usr/bin/env bash
# need_go.sh: makes build/go, with pgx 5 and a Go that can compile it, for the examples. Only Debian unstable has them, so its
# packages are unpacked, not installed. They are kept in QUEEN_CACHE/go; delete that to get newer ones.
. "$(dirname "$0")/env.sh"

go=$CACHE/go
if [ ! -d "$go" ]; then
	mkdir -p "$CACHE"
	work=$(mktemp -d "$go.XXXXXX")
	trap 'rm -rf "$work"' EXIT
	unpack_from sid "$work" '^golang-' golang-go golang-github-jackc-pgx-v5-dev
	chmod 755 "$work"
	mv -T "$work" "$go"
fi
GO111MODULE=off GOPATH=$go/usr/share/gocode GOCACHE=$go/cache CGO_ENABLED=0 "$go/usr/bin/go" build github.com/jackc/pgx/v5
mkdir -p "$TOP/build"
ln -sfT "$go" "$TOP/build/go"
