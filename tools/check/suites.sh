# suites.sh: the suites of tools/check.sh, and the command of each; to be sourced.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of this folder share their variables

all_suites=()
declare -A suite_tier suite_servers suite_format suite_needs suite_about

# define NAME TIER FORMAT NEEDS ABOUT: FORMAT is that of its output (report.sh), NEEDS are sets of tools/need.sh
define() {
	all_suites+=("$1")
	suite_tier[$1]=$2 suite_format[$1]=$3 suite_needs[$1]=${4//,/ } suite_about[$1]=$5 suite_servers[$1]=$servers
}

servers=no
define build              quick lines   build      "the extension"
define unit               quick gtest   test       "the parts that need no server"
define lint               more  lines   lint       "rules of the sources' text"
define python             more  lines   lint       "linter and type checker of the Python files"
define javascript         more  lines   npm        "linter of the pages' script and tests"
define clients_lint       more  lines   gem,npm,go "linters and type checkers of the libraries, and of the guide's code"
define site               more  lines   site,browser "the manual as a site, in Chromium"
define symbols            more  lines   build      "what the library exports and needs"
define clang              more  lines   sanitizers "the extension built by clang++, file by file"
define model              long  gtest   test       "the hot-list and dedup keys against their models"
define asan               long  gtest   sanitizers "unit tests and models, with the sanitizers of addresses and undefined behaviour"
define tsan               long  gtest   sanitizers "the unit tests that have threads, with their sanitizer"
define fuzz               long  lines   sanitizers "the reader of segments, fed with damaged ones"
define tidy               long  lines   lint       "clang-tidy"

# They start in this order: the longest come first, so that none of them is left alone at the end.
servers=yes libraries=test,python,celery,gem,npm,go
define mixed_hour         long  lines   test       "an hour of mixed load on stock settings, with pgaudit, a standby, parallel reports and dumps"
define conformance_all    long  lines   $libraries,examples "all workers in all scenarios"
define conformance_pooled long  lines   $libraries,examples "the same, through a pooler"
define bad_day            long  lines   $libraries,examples "workers with default settings, through deployments, outages and a failover"
define troubles           long  lines   $libraries "the same workers, measured through kills, stalls and an asynchronous failover"
define celery_day         long  lines   test,python "Celery without Redis: chords through crashes, its connections, and the newest Airflow"
define upgrade_day        long  lines   $libraries "the workers of the last release, while their server is upgraded"
define orders_pooled      long  lines   $libraries "the guide's order, through a pooler"
define tap_release        long  prove   test       "the TAP tests that take too long for CI"
define tap_long           long  prove   test,network "load, clusters, updates, and what else takes its time"
define clients_oldest     long  lines   $libraries "the libraries with the oldest versions of their languages, drivers and frameworks"
define client_celery      more  lines   $libraries "the transport for Celery"
define client_node        more  lines   test,npm   "the library for Node"
define client_ruby        more  lines   test,gem   "the gem for Rails"
define client_go          more  lines   test,go    "the library for Go"
define client_django      more  lines   test,python "the backend for Django's tasks"
define client_python_more more  lines   test,python "the other tests of the library for Python, also in a cluster"
define released_guide     long  lines   $libraries,examples "the examples of the last release's README and guide"
define short_day          more  lines   $libraries "a short bad day"
define orders             more  lines   $libraries "the guide's order in each language, through kills, deployments and a crash"
define slips              more  lines   $libraries "each slip with steps, in each language"
define failover           more  lines   $libraries "each library through a failover that loses its handlers' commits"
define tap_more           more  prove   test       "standbys, dumps, and what tap tests, in more detail"
define cli_more           more  lines   test,sanitizers,promtool "all commands of the program"
define pages              more  lines   test,sanitizers,browser "the pages of queen ui, in Chromium"
define confirmations      more  lines   test,browser "typing into the forms of queen ui that destroy something, in Chromium"
define conformance_more   more  lines   $libraries,examples "a fixed sample of all workers in all scenarios"
define tap                quick prove   test       "crashes, the hot-list, limits, leases"
define cli                quick lines   test       "the program queen, and acting through its pages"
define regress_hotlist    quick regress build      "every SQL function, with queen preloaded"
define regress            more  regress build      "every SQL function, without preloading"
define failing_type       long  lines   $libraries,lint "a job type of each framework fails, and the overview and Prometheus say so"
define monitoring         more  lines   test,lint  "dashboard and alerts, asked of a real Prometheus"
define clients_package    more  lines   $libraries "the libraries' packages, installed into empty projects"
define stored_jobs        more  lines   $libraries "the frameworks' jobs and the waiting flows that releases have stored"
define client_codecs      more  lines   $libraries "each library reads what the others have encrypted"
define docs               quick lines   docs       "the examples of the manual"
define docs_pooled        more  lines   docs       "the examples of the manual, through a pooler"
define client_python      quick lines   docs,python "the library for Python"
define isolation_hotlist  quick regress build      "sessions that meet, in each order, with queen preloaded"
define isolation          more  regress build      "sessions that meet, in each order, without preloading"
define soak               long  lines   soak       "random load with crashes, checked against a model"
define conformance        quick lines   docs       "queen work and Python's worker, killed and disconnected"
define exports            quick lines   test       "the exports of releases"

# The suites that CI leaves to the parts of "make check-release" with these names.
declare -A release_suites=(
	[sanitizers]="clang asan tsan pages"
	[repeats]="regress isolation tap_more tap_release site docs_pooled released_guide clients_oldest clients_package"
	[conformance]="conformance_all conformance_pooled"
	[faults]="short_day bad_day upgrade_day troubles celery_day"
	[orders]="orders orders_pooled failover failing_type"
	[mixed_hour]=mixed_hour
)

has_servers() { [ "${suite_servers[$1]}" = yes ]; }
list_suites() { for suite in "${all_suites[@]}"; do printf '%-20s %-6s %s\n' "$suite" "${suite_tier[$suite]}" "${suite_about[$suite]}"; done; }

# CI installs the languages of all examples, whereas a user's machine tests those that it has.
needs_of() { if [[ -n ${CI:-} && $1 == docs* ]]; then say "${suite_needs[$1]} examples"; else say "${suite_needs[$1]}"; fi; }

# ---- the commands: each prints, and returns zero if all is well ----

suite_build() { mk -s && say "ok $(head -c 60 build/flags | cut -d' ' -f1) builds for PostgreSQL $PG_MAJOR"; }
suite_lint() { tools/lint.sh; }
suite_python() { tools/lint_python.sh; }
suite_javascript() { tools/lint_javascript.sh; }
suite_site() { tools/site.sh >&2 && tools/need_pages.sh && NODE_PATH=build/npm-pages/node_modules node test/docs/site.js; }
suite_symbols() { tools/symbols.sh; }
suite_tidy() { tools/tidy.sh; }
# in a folder of its own, because other suites use the usual objects meanwhile
suite_clang() { mkdir -p build/clang && CXX=clang++ mk -s -C build/clang -f ../../Makefile UNITY= "${unoptimized[@]}" && say "ok clang++ builds"; }

unit() { mk -s -C test/unit "$@"; }
suite_unit() { unit check "TIERS=${CHECK_TIERS% long}"; }
suite_model() { unit check TIERS=long; }
suite_asan() { unit check-asan; }
# The thread sanitizer of clang 14 cannot map its shadow where the kernel randomises more bits than it knows.
suite_tsan() { if setarch -R true 2>/dev/null; then MK_WRAP="setarch -R" unit check-tsan; else unit check-tsan; fi; }
suite_fuzz() { unit fuzz "SECONDS=${FUZZ_SECONDS:-20}" && say "ok fuzz"; }

suite_regress() { run_pg_regress regress/pg_regress; }
suite_regress_hotlist() { run_pg_regress regress/pg_regress hotlist.conf; }
suite_isolation() { run_pg_regress isolation/pg_isolation_regress; }
suite_isolation_hotlist() { run_pg_regress isolation/pg_isolation_regress hotlist.conf; }
suite_tap() { run_prove; }
suite_tap_more() { run_prove; }
suite_tap_long() { run_prove; }
suite_tap_release() { run_prove; }

# shellcheck disable=SC2046 # a list
cli() { test/cli/run.sh $(names "$@" | sed 's/_test$//'); }
# A finding ends the program with a status that no test expects.
sanitized() {
	[ "${CLI_SANITIZE:-}" = no ] || export CLI_CXX=clang++ CLI_CXXFLAGS='-O0 -gline-tables-only -fsanitize=address,undefined -fno-sanitize-recover=all'
	ASAN_OPTIONS=exitcode=99 UBSAN_OPTIONS=exitcode=99 cli "$@"
}
# shellcheck disable=SC2046 # a list
suite_cli() { cli $(of_tiers quick test/cli/*_test.py); }
suite_cli_more() { sanitized test/cli/*_test.py; }
suite_confirmations() { tools/need_pages.sh && cli test/cli/confirm_test.js; }
suite_pages() { tools/need_pages.sh && sanitized test/cli/*_test.js; }

served() { tools/with_program.sh tools/with_server.sh "$@"; }
suite_docs() { served test/docs/run.sh; }
suite_docs_pooled() { served test/docs/run.sh --pooled; }
suite_monitoring() { served -c queen.collect_interval=1s test/monitoring/live.py; }
suite_failing_type() { served test/monitoring/failing_type.py; }
suite_soak() { SOAK_SECONDS=${SOAK_SECONDS:-30} tools/soak.sh; }

suite_conformance() { served test/conformance/run.py --quick; }
suite_conformance_more() { served test/conformance/run.py --sample 2; }
suite_conformance_all() { served test/conformance/run.py; }
suite_conformance_pooled() { served test/conformance/run.py --pooled; }
suite_bad_day() { served test/bad_day/run.py --keep "$out/bad_day"; }
suite_troubles() { served test/bad_day/troubles.py; }
suite_celery_day() { tools/with_server.sh test/celery_day/run.py; }
suite_mixed_hour() { tools/with_server.sh test/mixed_hour/run.py; }
suite_short_day() { served test/bad_day/run.py --short --jobs 500 --keep "$out/short_day"; }
suite_upgrade_day() { served test/bad_day/run.py --upgrade --jobs 4000 --keep "$out/upgrade_day"; }
suite_slips() { served test/steps/run.py; }
suite_failover() {
	tools/with_server.sh test/failover/run.py && tools/with_server.sh test/failover/run.py --synchronous &&
		tools/with_server.sh test/failover/run.py --synchronous --pooled
}
suite_orders() { tools/with_server.sh test/orders/run.py; }
suite_orders_pooled() { tools/with_server.sh test/orders/run.py --pooled; }

suite_exports() { served test/compatibility/run.sh exports; }
suite_stored_jobs() { served test/compatibility/run.sh jobs; }
suite_released_guide() { served test/compatibility/guide.sh; }

# clients ACTION NAME…: each library with a server of its own; one that fails does not keep the others from running
clients() {
	local name
	for name in "${@:2}"; do served "test/clients/$name.sh" "$1" || failed=1; done
	return "$failed"
}
suite_client_python() { clients test python; }
suite_client_python_more() { clients test-current python || true; clients cluster python; }
suite_client_celery() { clients test celery; }
suite_client_django() { clients test django; }
suite_client_node() { clients test node; }
suite_client_ruby() { clients test ruby; }
suite_client_go() { clients test go; }
suite_client_codecs() { clients test codecs; }
suite_clients_oldest() { clients test-newest python || true; clients test-oldest python celery django node ruby go; }
suite_clients_package() { clients package python celery django node ruby go; }
suite_clients_lint() {
	for library in python node ruby go; do "test/clients/$library.sh" lint || failed=1; done
	test/conformance/lint.sh || failed=1
	test/docs/types.sh || failed=1
	return "$failed"
}
