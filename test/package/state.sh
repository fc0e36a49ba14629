#!/usr/bin/env bash
# state.sh STATE VARIABLES: brings a fresh system into a state, then runs "make demo" and "VARIABLES make check". See tools/states.sh.
# Where nothing can be installed, both must fail with a command that helps.
. "$(dirname "$0")/check.sh"
state=$1 variables=$2
user=root checkout=~/queen with=: refused=''

apt_install() { apt-get -q update && install_package "$@"; } >/dev/null
purge() { apt-get -y -q purge "$@" >/dev/null; }
purge_some() { purge postgresql-15 postgresql-server-dev-15 libzstd-dev python3-psycopg2; }
add_source() { echo "$(grep -m 1 -o '^deb [^ ]*' /etc/apt/sources.list) $1 main" >/etc/apt/sources.list.d/more.list; }
move_checkout() { mv "$checkout" "$1" && checkout=$1; }
become_dev() { useradd -m -s /bin/bash dev && user=dev && move_checkout /home/dev/queen && chown -R dev: "$checkout"; }

# What must not change about a cluster of the user's own: postmaster, contents, settings, files.
describe_cluster() {
	sql postgres "SELECT pg_postmaster_start_time(), current_setting('data_directory'), (SELECT count(*) FROM theirs),
		ARRAY(SELECT datname FROM pg_database ORDER BY 1), ARRAY(SELECT rolname FROM pg_roles ORDER BY 1), ARRAY(SELECT extname FROM pg_extension)"
	pg_lsclusters
	dpkg-query -W "postgresql-$major"
	find /etc/postgresql /etc/postgresql-common -type f -exec md5sum {} + | sort
	find / -xdev -name 'queen*' -path '*postgresql*' ! -path '*/queen/*'
}
start_cluster() {
	find_major
	pg_ctlcluster "$major" main stop >/dev/null 2>&1 || true
	pg_conftool "$major" main set port 5432 # it got another one if the machine around this system has a server
	pg_conftool "$major" main set listen_addresses ''
	pg_ctlcluster "$major" main start
	sql postgres 'CREATE TABLE theirs AS SELECT 1'
	describe_cluster >/root/cluster
}

set -e
# shellcheck disable=SC2016 # "with" is expanded by the user's shell
case $state in
	nothing) # make and git, nothing else
		;;
	cluster) # postgresql with its cluster, which the environment names
		apt_install postgresql
		start_cluster
		with="export PGHOST=/var/run/postgresql PGPORT=5432 PGUSER=postgres PGDATABASE=postgres PGDATA=/var/lib/postgresql/15/main \
			PGOPTIONS='-c default_transaction_read_only=on' PGSSLMODE=require" ;;
	outdated) # a cluster whose minor version apt would update
		cp /etc/apt/sources.list /root/sources && sed -i '2,$d' /etc/apt/sources.list
		apt_install postgresql
		mv /root/sources /etc/apt/sources.list
		start_cluster ;;
	client) # postgresql-client only
		purge postgresql-15 postgresql-server-dev-15 libxxhash-dev ;;
	headers) # the server's headers, and no server
		purge postgresql-15 ;;
	server) # a server without its headers
		purge postgresql-server-dev-15 ;;
	older) # a cluster of Debian 11's PostgreSQL 13
		purge postgresql-15 postgresql-client-15 postgresql-server-dev-15
		add_source bullseye
		apt_install postgresql-13
		rm /etc/apt/sources.list.d/more.list
		start_cluster ;;
	sudo) # a user with sudo
		purge_some; apt_install sudo; become_dev; echo 'dev ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/dev ;;
	ask-password) # a user whose sudo asks a password
		apt_install sudo; become_dev; usermod -aG sudo dev; echo dev:secret | chpasswd; refused=1 ;;
	no-sudo) # a user, and no sudo
		purge_some; become_dev; refused=1 ;;
	no-lists) # apt without lists
		purge_some; rm -rf /var/lib/apt/lists/* ;;
	user-no-lists) # a user without sudo, all installed, apt without lists
		become_dev; rm -rf /var/lib/apt/lists/*; with='tools/need.sh docs' ;;
	broken-source) # a source of packages that fails
		purge_some; add_source no-such-suite ;;
	python) # another python3 first in PATH
		printf '#!/bin/sh\nexec /usr/bin/python3 -I -S "$@"\n' | install /dev/stdin /usr/local/bin/python3
		printf '#!/bin/sh\necho "python3: command not found in any version" >&2; exit 127\n' | install -D /dev/stdin /opt/shims/python3
		with='export PATH=/opt/shims:$PATH PYTHONHOME=/opt PYTHONPATH=/opt' ;;
	locale) # a locale that is not installed
		with='export LANG=de_DE.UTF-8 LC_ALL=de_DE.UTF-8 LANGUAGE=de' ;;
	space) # a blank in the checkout's path
		move_checkout '/opt/my queen' ;;
	root-owned) # a user in a checkout that belongs to root
		become_dev; chown -R root: "$checkout"; refused=1 ;;
	user-owned) # root in a user's checkout
		become_dev; user=root ;;
	umask) # umask 077, also when the checkout was made
		chmod -R go= "$checkout"; with='umask 077' ;;
	tmpdir) # TMPDIR with a long name
		with='export TMPDIR=/tmp/$(printf %090d 0); mkdir -p $TMPDIR' ;;
	noexec) # TMPDIR and /tmp mounted noexec
		mount -t tmpfs -o noexec,mode=1777 tmpfs /tmp; mkdir -m 1777 /tmp/x; with='export TMPDIR=/tmp/x' ;;
esac
set +e

run() { (unset LC_ALL DEBIAN_FRONTEND && as_user "$user" "cd ${checkout@Q}; $with; $1"); }
helps() { ! run "$1" >/root/said 2>&1 && grep -E 'apt-get install|cp -r' /root/said || ! cat /root/said; }
for command in "make demo" "$variables make check"; do
	if [ -n "$refused" ]; then check "$state: $command says what helps" helps "$command"; else check "$state: $command" run "$command"; fi
done
[ ! -e /root/cluster ] || check "$state: the cluster is as it was" diff /root/cluster <(describe_cluster)
if [ "$state" = no-sudo ]; then
	told=$(run "make demo" 2>&1 | sed -n "s/^  su - -c '\(apt-get .*\)'\$/\1/p")
	check "$state: root runs what the user was told" bash -c "${told/get install/get -y install}"
	check "$state: then make demo works" run "make demo"
fi
