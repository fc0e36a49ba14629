# common.sh: how facts are gathered, in the same way for a record and for a test; to be sourced.
#
# The caller sets "tree", the checkout whose libraries are described, and "node_package", its compiled package for Node.
# shellcheck shell=bash disable=SC2154
here=$TOP/test/compatibility
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
unset RUBYLIB RUBYOPT GEM_HOME GEM_PATH DATABASE_URL RAILS_ENV "${!BUNDLE_@}"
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

# compile_node DIR: a release's package, with the dependencies of today's
compile_node() { ln -sfn "$TOP/build/npm/node_modules" "$1/node_modules" && "$1/node_modules/.bin/tsc" --noCheck -p "$1"; }

# new_database [VERSION]: replaces the previous one, which frees its background workers
new_database() {
	export PGDATABASE=compatibility
	sql -d postgres -c 'SET client_min_messages = warning' -c "DROP DATABASE IF EXISTS $PGDATABASE (FORCE)" -c "CREATE DATABASE $PGDATABASE"
	sql -c "CREATE EXTENSION queen ${1:+VERSION \"$1\"}"
}

# program_facts [VERSION of the extension]
program_facts() {
	new_database "$@"
	sql -f "$here/program/queues.sql"
	python "$here/program/describe.py" "$tree"
}
proxy_facts() { python "$here/program/describe_proxy.py"; }

# options_of NAME: of a library's command, from its help
options_of() { grep -oE -- '(^| )--?[a-z][a-z-]*' | sed "s/^ */$1 takes /"; }

# name_facts LIBRARY
name_facts() {
	case $1 in
		python)
			python "$here/names/python.py" pg_queen{,.aio,.testing,.celery,.celery.testing}
			python -m pg_queen work --help | options_of "pg-queen work"
			;;
		django)
			django_python "$here/names/python.py" pg_queen.django{,.testing}
			django_python -c 'import argparse, pg_queen.django.management.commands.queen_worker as worker
parser = argparse.ArgumentParser("queen_worker"); worker.Command().add_arguments(parser); parser.print_help()' | options_of queen_worker
			;;
		node)
			NODE_PATH=$TOP/build/npm/node_modules node "$here/names/node.js" "$node_package"
			node "$node_package/dist/cli.js" --help | options_of "pg-queen work"
			;;
		ruby)
			ruby "$here/names/ruby.rb" "$tree/clients/ruby"
			ruby "$tree/clients/ruby/exe/queen-jobs" --help | options_of queen-jobs
			;;
	esac
}

# application FRAMEWORK store|work
application() {
	case $1 in
		celery) C_FORCE_ROOT=1 python "$here/jobs/celery_app.py" "$2" ;;
		django) django_python "$here/jobs/django_app.py" "$2" ;;
		rails) ruby "$here/jobs/rails_app.rb" "$2" ;;
	esac
}

# job_facts FRAMEWORK VERSION [STATEMENT]: loads that version's jobs into its tables, runs the statement, and then all the jobs
job_facts() {
	new_database "$2"
	queen import "$here/released/$2/$1.ndjson" >&2
	sql -c "${3:-}" -c "SELECT queen.run_job('stored', message_id) FROM queen.list_jobs('stored') WHERE state IN ('scheduled', 'retrying', 'dead')"
	application "$1" work
	psql -XAt -c "SELECT count(*) || ' jobs are ' || state FROM queen.list_jobs('stored') GROUP BY state"
}
