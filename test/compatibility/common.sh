# common.sh: what run.sh and record.sh share; to be sourced.
#
# The caller sets "tree", the checkout whose libraries run.
# shellcheck shell=bash disable=SC2154
here=$TOP/test/compatibility
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
unset RUBYLIB RUBYOPT GEM_HOME GEM_PATH DATABASE_URL RAILS_ENV QUEEN_DEFAULTS "${!BUNDLE_@}"
export PYTHONDONTWRITEBYTECODE=1 PGTZ=UTC LC_ALL=C.UTF-8

sql() { psql -Xq -v ON_ERROR_STOP=1 -o /dev/null "$@"; }
python() { PYTHONPATH=$tree/clients/python/src:$TOP/test/cli "${interpreter:-/usr/bin/python3}" "$@"; }
django_python() { interpreter=$("$TOP/tools/need_conda.sh")/python python "$@"; }
ruby() { /usr/bin/ruby -C "$scratch" -I "$tree/clients/ruby/lib" "$@"; }

# unpack_release VERSION DIR [PATH…]
unpack_release() {
	mkdir -p "$2" &&
		git -C "$TOP" -c safe.directory="$TOP" archive "$(commit_of "$1")" "${@:3}" | tar -x -C "$2"
}
commit_of() { awk -v version="$1" '$1 "" == version { print $2 }' "$TOP/sql/released/COMMITS"; }

# new_database [VERSION]: replaces the previous one, which frees its background workers
# shellcheck disable=SC2120 # waiting.sh passes it
new_database() {
	export PGDATABASE=compatibility
	sql -d postgres -c 'SET client_min_messages = warning' -c "DROP DATABASE IF EXISTS $PGDATABASE (FORCE)" -c "CREATE DATABASE $PGDATABASE"
	sql -c "CREATE EXTENSION queen ${1:+VERSION \"$1\"}"
}

# application FRAMEWORK store|resend|work
application() {
	case $1 in
		celery) C_FORCE_ROOT=1 python "$here/jobs/celery_app.py" "$2" ;;
		django) django_python "$here/jobs/django_app.py" "$2" ;;
		rails) ruby "$here/jobs/rails_app.rb" "$2" ;;
	esac
}

# job_facts FRAMEWORK VERSION: imports that version's jobs, sends a duplicate of one, and runs them all
job_facts() {
	new_database
	queen import "$here/released/$2/$1.ndjson" >&2
	[ "$1" = celery ] || application "$1" resend
	sql -c "SELECT queen.run_job('stored', message_id) FROM queen.list_jobs('stored') WHERE state IN ('scheduled', 'retrying', 'dead')"
	application "$1" work
	psql -XAt -c "SELECT count(*) || ' jobs are ' || state FROM queen.list_jobs('stored') GROUP BY state"
}
