#!/usr/bin/env bash
# release_program.sh MAJOR: the program of the release's archive uses each of its libraries on this Debian.
. "$(dirname "$0")/check.sh"
major=$1
queen() { as_postgres /usr/local/bin/queen "$@"; }

check "the program's archive unpacks on Debian $(cat /etc/debian_version)" tar -xf /srv/release/queen-cli-*.tar.gz -C /usr/local
check "all its symbols are found, without a warning" diff /dev/null <(LD_BIND_NOW=1 /usr/local/bin/queen --version 2>&1 >/dev/null || echo failed)
check "the extension's package installs" install_package /srv/release/postgresql-"$major"-queen_*.deb
preload
check "the server starts with queen preloaded" restart
sql postgres "CREATE EXTENSION queen"

sends_table() { printf 'name,city\nZo\xeb,K\xf6ln\n' | gzip | queen send --create work --encoding latin1 mail && queen ls mail | grep Köln; }
check "it sends a packed table in another encoding" sends_table
copies() { queen export mail -o "/tmp/mail.$1" && queen purge mail --yes && queen import "/tmp/mail.$1" && queen ls mail | grep Köln; }
for ending in gz bz2 xz zst; do check "it exports and imports .$ending" copies $ending; done

posts() {
	as_postgres sh -c '/usr/local/bin/queen metrics --listen 127.0.0.1:9000 &' >/dev/null 2>&1
	eventually bash -c ': </dev/tcp/127.0.0.1/9000' 2>/dev/null
	QUEEN_WEBHOOK_SECRET=whsec_$(head -c 32 /dev/zero | base64) queen work mail -n 1 --url http://127.0.0.1:9000/none | grep -E '"error":.*40[45]'
}
check "it posts a signed job to its own web server, and reads the refusal" posts
check "its package installs, too" install_package /srv/release/queen-cli_*.deb
refused() { remove_package "postgresql-$major-queen" 2>&1 | grep "is not removed"; }
check "the extension's package stays while a server preloads it" refused
