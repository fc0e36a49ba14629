#!/usr/bin/env bash
# ruby.sh [test|test-oldest|lint|package]: the gem activejob-queen. All but lint run inside tools/with_server.sh.
#
#   test         clients/ruby/test with the Ruby and Rails of Debian 13 or later, and the examples of docs/*/rails.md
#   test-oldest  the tests with the machine's own, checking each call against the signatures in clients/ruby/sig
#   lint         RuboCop, and rbs validate
#   package      the gem from its file and from a git URL, in a new application outside the checkout
#
# TESTS="flow lease" runs only these files.
. "$(dirname "$0")/../../tools/env.sh"
cd "$TOP"

action=${1:-test}
case $action in
	test | test-oldest | package) [ -n "${QUEEN_SERVER_PID:-}" ] || die "run it inside tools/with_server.sh" ;;
	lint) ;;
	*) die "usage: test/clients/ruby.sh [test|test-oldest|lint|package]" ;;
esac
tools/need.sh gem >&2
unset RUBYLIB RUBYOPT GEM_HOME GEM_PATH DATABASE_URL RAILS_ENV "${!BUNDLE_@}"
export PATH=/usr/bin:$PATH LC_ALL=C.UTF-8
# Much of a short-lived application's time would go into collecting garbage while its heap grows.
export RUBY_GC_HEAP_INIT_SLOTS=1000000 RUBY_GC_HEAP_0_INIT_SLOTS=500000 RUBY_GC_MALLOC_LIMIT=64000000 RUBY_GC_OLDMALLOC_LIMIT=64000000
gem=$TOP/clients/ruby
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# check TITLE COMMAND…
check() {
	local findings=
	"${@:2}" >"$scratch/log" 2>&1 & # in a condition, set -e would not apply to it
	wait $! || findings=$(tail -n 60 "$scratch/log"; say failed)
	verdict "ruby: $1" "$findings"
}

# minitest RUBY OPTION…
minitest() {
	local all
	all=$(names "$gem"/test/*_test.rb | sed 's/_test$//')
	# shellcheck disable=SC2086 # a list
	(cd "$gem" && TAP=1 "$1" -Ilib -Itest "${@:2}" -e 'ARGV.shift(ARGV.size).each { require "#{_1}_test" }' ${TESTS:-$all}) || failed=1
}

run_tests() {
	local ruby
	if ! ruby=$(tools/need_ruby.sh); then
		say "ok ruby: the tests with a newer Ruby and Rails # SKIP not available: the packages of Debian 13"
		ruby=/usr/bin/ruby
	fi
	minitest "$ruby"
	[ -n "${TESTS:-}" ] || test/docs/examples.py --suite ruby || failed=1
}

# readme NAME: the block of the README that has this fence
readme() { awk -v fence="\`\`\`$1" '/^```/ { inside = $0 == fence; next } inside' "$gem/README.md"; }

# first_example GEMFILE-LINE: in an application that knows nothing of queen
first_example() {
	local app
	app=$(mktemp -d "$scratch/app_XXXXXX")
	cp -r "$gem"/test/app/{bin,config,db,Rakefile} "$app"
	cd "$app"
	printf 'gem "%s"\n' railties activerecord actionmailer pg net-smtp >Gemfile
	say "$1" >>Gemfile
	sed -i -e '1i require "bundler/setup"' -e 's/^require "activejob-queen"/Bundler.require/' \
		-e "s/config.active_job.queue_adapter.*/$(readme 'ruby config' | paste -sd ';')/" config/application.rb
	sed -i 's/^require "logger"/require "bundler\/setup"\n&/' bin/rails
	mkdir -p app/jobs
	readme 'ruby job' >app/jobs/greet_job.rb
	export SHOP_DATABASE=${app##*/}
	bundle install "${@:2}"
	bin/rails db:create db:migrate
	readme sh | bash -e | grep -x 'Hello, Ada'
}

from_file() {
	export GEM_HOME=$scratch/from-file
	gem build -C "$gem" activejob-queen.gemspec --output "$scratch/activejob-queen.gem"
	gem install --local --no-document "$scratch/activejob-queen.gem"
	first_example 'gem "activejob-queen"' --local
}

from_git() {
	export GEM_HOME=$scratch/from-git
	mkdir -p "$scratch/queen/clients"
	cp -r "$gem" "$scratch/queen/clients"
	cd "$scratch/queen"
	git init -q && git add . && git -c user.name=test -c user.email=test@example.com commit -qm "The gem"
	# The Gemfile names no registry, so this needs no network.
	first_example "$(readme 'ruby gemfile' | sed "s|/path/to|$scratch|")"
}

case $action in
	test) run_tests ;;
	test-oldest) RBS_TEST_TARGET='Queen,Queen::*' RBS_TEST_OPT=-Isig RBS_TEST_LOGLEVEL=error minitest /usr/bin/ruby -rrbs/test/setup ;;
	lint)
		check RuboCop rubocop --cache false --format emacs "$gem"
		check "RuboCop on test/" rubocop --cache false --format emacs --config "$gem/.rubocop.yml" test/compatibility test/failover test/orders test/steps
		check "the signatures are valid" /usr/bin/ruby -e 'load Gem.bin_path("rbs", "rbs")' -- -I "$gem/sig" validate --silent
		;;
	package)
		check "the README's example runs with the gem from its file" from_file
		check "the README's example runs with the gem from a git URL" from_git
		;;
esac
exit "$failed"
