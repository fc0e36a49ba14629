# check.sh: what the scripts have in common that run in a fresh system; to be sourced there, as root.
# shellcheck shell=bash
set -u
export LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
find_major() { major=$(pg_lsclusters -h | awk 'NR == 1 { print $1 }'); }
! command -v pg_lsclusters >/dev/null || find_major

# check NAME COMMAND…: "ok NAME" if it succeeds, else "not ok NAME" with what it said
check() {
	local name=$1 out
	shift
	if out=$("$@" 2>&1); then echo "ok $name"; else echo "not ok $name" && printf '%s\n' "$out" | tail -n 40 | sed 's/^/    /'; fi
}
not() { ! "$@"; }
# as_user USER COMMANDS: in that user's home
as_user() { setpriv --reuid="$1" --regid="$1" --init-groups env -u HOME bash -ec "export HOME=~; cd; $2"; }
as_postgres() { (cd /tmp && setpriv --reuid=postgres --regid=postgres --init-groups env HOME=/var/lib/postgresql "$@"); }
# sql DATABASE COMMAND: its rows
sql() { as_postgres psql -X -q -A -t -v ON_ERROR_STOP=1 -d "$1" -c "$2"; }
# is EXPECTED DATABASE COMMAND
is() {
	local got
	got=$(sql "$2" "$3" 2>&1)
	[ "$got" = "$1" ] || { printf 'got:      %s\nexpected: %s\n' "$got" "$1" && return 1; }
}
restart() { pg_ctlcluster "$major" main restart; }
install_package() { apt-get -y -q --no-install-recommends install "$@"; }
remove_package() { apt-get -y -q remove "$@"; }
# preload: the one line of configuration
preload() { echo "shared_preload_libraries = 'queen'" >>"/etc/postgresql/$major/main/postgresql.conf"; }
no_preload() { sed -i "/^shared_preload_libraries = 'queen'\$/d" "/etc/postgresql/$major/main/postgresql.conf"; }
# main_job DATABASE: shown as it runs, from a place without a checkout
main_job() { as_postgres "$here/main_job.sh" "$1"; }
# eventually COMMAND…: until it succeeds. The limit only ends a hang.
eventually() {
	local end=$((SECONDS + 600))
	until "$@"; do [ "$SECONDS" -lt "$end" ] && sleep 0.2 || return; done
}
# check_dev: queen dev as a new user, beside the system's server
# shellcheck disable=SC2016 # expanded by that user's shell
check_dev() {
	useradd -m ann
	as_user ann 'PATH=/usr/bin:/bin queen dev || touch failed' &
	eventually test -e ~ann/.queen/url -o -e ~ann/failed
	check "queen dev runs from the packages alone" as_user ann 'url=$(cat .queen/url)
		psql "$url" -c "SELECT queen.enqueue(\$\$mail\$\$, to_jsonb(4711))" && queen ls mail -d "$url" | grep 4711'
}
