# waiting.sh: today's libraries and SQL handlers finish the jobs that a release has left waiting; sourced by run.sh.
# shellcheck shell=bash disable=SC2154

# work_orders LANGUAGE TREE NODE_PACKAGE [DEFAULTS]: until no job is ready
work_orders() {
	sql -c "CALL await_wakeups()"
	(
		unset QUEEN_DEFAULTS
		[ -z "${4:-}" ] || export QUEEN_DEFAULTS=$4
		case $1 in
			python) tree=$2 python "$here/waiting/python_app.py" ;;
			django) tree=$2 django_python "$here/waiting/django_app.py" ;;
			node) NODE_PATH=$TOP/build/npm/node_modules node "$here/waiting/node_app.js" "$3" ;;
			rails) tree=$2 ruby "$here/waiting/rails_app.rb" ;;
			sql) sql -c "SELECT queen.declare_handler('orders', 'fulfil(queen.delivery)', options => '{${4:+\"defaults\": \"$4\"}}')" \
				-c "CALL queen.run_handlers('orders')" -c "SELECT queen.drop_handler('orders')" ;;
		esac
	)
}

# finish_orders BATCH LANGUAGE [DEFAULTS]
finish_orders() {
	sql -c "CALL end_waits('$1')"
	work_orders "$2" "$TOP" "$TOP/build/node" "${3:-}"
	sql -c "CALL check_finished('$1')"
}

# finishes_waiting LANGUAGE CLIENTS
finishes_waiting() {
	new_database "$version"
	sql -c "ALTER DATABASE $PGDATABASE SET statement_timeout = '${PG_TEST_TIMEOUT_DEFAULT:-180}s'" -v "language=$1" -f "$here/waiting/orders.sql"
	sql -c "CALL place('before the update'); CALL place('without defaults'); CALL place('with defaults')"
	work_orders "$1" "$2/.." "$2/node"
	sql -c "CALL check_waiting()" -c "CALL place('new, before the update')"
	finish_orders 'before the update' "$1"
	sql -c "CALL check_waiting()"
	finish_orders 'new, before the update' "$1"
	sql -c 'ALTER EXTENSION queen UPDATE'
	finish_orders 'without defaults' "$1"
	finish_orders 'with defaults' "$1" 1.4
}
