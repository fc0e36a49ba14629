# waiting.sh: today's libraries and SQL handlers finish the jobs that a release has left waiting; sourced by run.sh.
# shellcheck shell=bash disable=SC2154

# restart_on VERSION|today: the server runs that release's library, and can create its extension
restart_on() {
	local release='' script=queen--$1.sql
	if [ "$1" != today ]; then
		release=$("$TOP/tools/old_release.sh" "$1")
		sed s/MODULE_PATHNAME/queen/ "$release/extension/$script" >"$(pg_config --sharedir)/extension/$script"
	fi
	sql -d postgres -c "ALTER SYSTEM SET dynamic_library_path = '${release:+$release/lib:}\$libdir'"
	(cd / && "$TOP/tools/as_user.sh" pg_ctl -s -D "$QUEEN_SERVER_DATA" -l "$QUEEN_SERVER_LOG" -w restart)
}

# work_orders LANGUAGE TREE NODE_PACKAGE: until no job is ready
work_orders() {
	sql -c "CALL await_wakeups()"
	case $1 in
		python) tree=$2 python "$here/waiting/python_app.py" ;;
		django) tree=$2 django_python "$here/waiting/django_app.py" ;;
		node) NODE_PATH=$TOP/build/npm/node_modules node "$here/waiting/node_app.js" "$3" ;;
		rails) tree=$2 ruby "$here/waiting/rails_app.rb" ;;
		sql) sql -c "SELECT queen.declare_handler('orders', 'fulfil(queen.delivery)', options => '{${QUEEN_DEFAULTS:+\"defaults\": \"$QUEEN_DEFAULTS\"}}')" \
			-c "CALL queen.run_handlers('orders')" -c "SELECT queen.drop_handler('orders')" ;;
	esac
}

# finishes_waiting LANGUAGE
finishes_waiting() {
	local old=$scratch/$version batch batches=(plain)
	[ "$version" != 1.4 ] || batches+=(switched) # with its safer defaults, a step's result is stored in another form
	if [ "$1" = node ]; then
		ln -sfn "$TOP/build/npm/node_modules" "$old/clients/node/node_modules"
		"$TOP/build/npm/node_modules/.bin/tsc" --noCheck -p "$old/clients/node"
	fi

	restart_on "$version"
	new_database "$version"
	sql -c "ALTER DATABASE $PGDATABASE SET statement_timeout = '${PG_TEST_TIMEOUT_DEFAULT:-180}s'" -v "language=$1" -f "$here/waiting/orders.sql"
	for batch in "${batches[@]}"; do
		sql -c "CALL place('$batch')"
		QUEEN_DEFAULTS=$([ "$batch" = plain ] || say 1.4) work_orders "$1" "$old" "$old/clients/node"
	done
	sql -c "CALL check_waiting()"

	restart_on today
	sql -c 'ALTER EXTENSION queen UPDATE'
	for batch in "${batches[@]}"; do sql -c "CALL end_waits('$batch')"; done
	work_orders "$1" "$TOP" "$TOP/build/node"
	for batch in "${batches[@]}"; do sql -c "CALL check_finished('$batch')"; done
}
