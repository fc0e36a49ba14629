# released_tests.sh: runs the tests that a release's libraries came with; sourced by run.sh.
# shellcheck shell=bash disable=SC2154

# choose MAIN ALL: what this part runs
choose() { if [ "$part" = libraries ]; then say "$1"; else say "$2"; fi; }

pytest() { PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 /usr/bin/python3 -m pytest -q -p no:cacheprovider --tb=short "$@"; }
node_tests() { for file; do timeout $((3 * ${PG_TEST_TIMEOUT_DEFAULT:-180})) node --test-reporter=spec "test/$file.test.js"; done; }

# released_tests LIBRARY CLIENTS
# shellcheck disable=SC2046 # lists and patterns
released_tests() {
	new_database
	case $1 in
		python)
			cd "$2/python" || return
			PYTHONPATH=tests pytest $(choose 'tests/test_producing.py tests/test_jobs.py tests/test_logs.py' 'tests/test_*.py')
			;;
		celery)
			cd "$2/python/tests/celery_broker" || return
			./entry_points.py "$2/site"
			PYTHONPATH=$2/site:$2/python/src pytest $(choose 'test_running.py -k solo' .)
			;;
		django)
			cd "$2/python/tests/django_project" || return
			tree=$2/.. django_python manage.py test --noinput -v 0 $(choose 'tests.test_results' '')
			;;
		node)
			cd "$2/node" || return
			compile_node .
			node_tests $(choose 'jobs logs' "$(names test/*.test.js | sed 's/\.test$//; /^cluster$/d')")
			;;
		ruby)
			cd "$2/ruby" || return
			/usr/bin/ruby -Ilib -Itest -e 'ARGV.shift(ARGV.size).each { require "./#{_1}" }' \
				$(choose 'test/enqueue_test.rb test/failure_test.rb test/consumer_test.rb' 'test/*_test.rb')
			;;
	esac
}
