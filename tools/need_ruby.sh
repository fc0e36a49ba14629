#!/usr/bin/env bash
# need_ruby.sh: prints the path of a ruby that is at least Debian 13's, with its Rails and pg. They are closer to what users run,
# and busy threads delay the others for longer than in Debian 12's. The machine's own is used if it is new enough. Otherwise
# Debian's packages are unpacked, not installed. They are kept in QUEEN_CACHE/ruby; delete that to get newer ones.
# QUEEN_RUBY names another, such as one with the newest Rails from RubyGems.
. "$(dirname "$0")/env.sh"

[ -z "${QUEEN_RUBY:-}" ] || { say "$QUEEN_RUBY" && exit; }
if /usr/bin/ruby -e 'gem "railties", ">= 7.2"; gem "pg", ">= 1.5"; exit Gem.ruby_version >= Gem::Version.new("3.3")' 2>/dev/null; then
	say /usr/bin/ruby
	exit
fi

# The interpreter needs its own C library. LD_LIBRARY_PATH would also force that on the programs that it starts.
wrapper() {
	cat <<-'END'
		#!/bin/sh
		usr=$(dirname "$(readlink -f "$0")")/..
		usr=$(cd "$usr" && pwd)
		lib=$(echo "$usr"/lib/*-linux-gnu*)
		gems=$usr/share/rubygems-integration
		export GEM_PATH="$usr/lib/ruby/gems/3.3.0:$lib/rubygems-integration/3.3.0:$gems/3.3.0:$gems/all"
		export RUBYLIB="${RUBYLIB:+$RUBYLIB:}$usr/lib/ruby/vendor_ruby:$lib/ruby/vendor_ruby/3.3.0:$usr/lib/ruby/3.3.0:$lib/ruby/3.3.0"
		exec "$lib"/ld-*.so.? --library-path "$lib" "$usr/bin/interpreter" "$@"
	END
}

ruby=$CACHE/ruby
if [ ! -d "$ruby" ]; then
	mkdir -p "$CACHE"
	work=$(mktemp -d "$ruby.XXXXXX")
	trap 'rm -rf "$work"' EXIT
	unpack_from trixie "$work" '^(ruby|rake|racc|lib|zlib)' ruby ruby-pg ruby-railties ruby-activerecord ruby-actionmailer ruby-useragent >&2 ||
		die "cannot fetch Ruby from Debian 13"
	# The wrapper takes the interpreter's name, so that RbConfig.ruby leads to it.
	mv "$work"/usr/bin/{ruby3.3,interpreter}
	wrapper >"$work/usr/bin/ruby3.3"
	chmod 755 "$work" "$work/usr/bin/ruby3.3"
	mv -T "$work" "$ruby" || [ -d "$ruby" ]
fi
say "$ruby/usr/bin/ruby"
