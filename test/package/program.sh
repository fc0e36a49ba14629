#!/usr/bin/env bash
# program.sh package DEB SERVER_DEB | git: the program queen on a machine without a server. "make install-cli" has run for git.
. "$(dirname "$0")/check.sh"

prefix=/usr/local
if [ "$1" = package ]; then
	prefix=/usr
	check "the program's package installs" install_package "$2"
fi
check "no server came with it" not ls /usr/lib/postgresql/*/bin/postgres
check "the program runs" "$prefix/bin/queen" --version
check "its manual page and completion are there" ls "$prefix"/share/man/man1/queen.1* "$prefix/share/bash-completion/completions/queen"
[ "$1" = package ] || exit 0

check "the extension's package installs beside it" install_package "$3"
find_major
preload
check "the server starts with queen preloaded" restart
sql postgres "CREATE EXTENSION queen; SELECT queen.create_queue('mail', 'work')" >/dev/null
check "the program sends a job" as_postgres sh -c "echo '{\"to\": \"ann\"}' | queen send mail"
check "and finds it" as_postgres sh -c "queen ls mail | grep ann"
check_dev
