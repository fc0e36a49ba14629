# newcomer.sh: what README.md expects its reader to have; to be sourced on a fresh system, by a user with sudo.
#
# That is a running server, and a project in ~/shop that uses Celery, Rails and npm. Their packages are Debian's.
# shellcheck shell=bash
export USER=${HOME##*/} LANG=C.UTF-8 GEM_HOME=~/gems PIP_NO_INDEX=1 PIP_NO_BUILD_ISOLATION=0
(
	set -e
	# npm installs from a commit
	[ -e .git ] || { git init -q && git add . && git -c user.name=test -c user.email=test@example.org commit -qm "Add the sources"; }
	sudo apt-get -q update
	sudo DEBIAN_FRONTEND=noninteractive apt-get -y -q install --no-install-recommends postgresql npm bundler tzdata \
		python3-{celery,psycopg,venv,wheel} ruby-{railties,activerecord,activejob,pg}
	sudo pg_conftool 15 main set port 5432 # it got another one if the machine around this system has a server
	sudo pg_conftool 15 main set listen_addresses ''
	sudo pg_ctlcluster 15 main restart

	rails new ~/shop --quiet --api --database=postgresql --skip-{bundle,bootsnap,spring,listen,test,action-mailer,action-cable,active-storage}
	cd ~/shop
	printf 'gem "%s"\n' railties activerecord activejob pg >Gemfile
	echo '{}' >package.json
	sudo -u postgres createdb shop_development
	python3 -m venv --system-site-packages venv
) >~/newcomer.log 2>&1
# shellcheck disable=SC2181 # in a condition, set -e would not apply
[ $? = 0 ] || { tail -n 40 ~/newcomer.log && exit 1; }
PATH=~/shop/venv/bin:$PATH
