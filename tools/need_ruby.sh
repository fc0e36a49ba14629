#!/usr/bin/env bash
# need_ruby.sh: prints the RUBYLIB that makes Debian 12's Ruby load the Rails of Debian 13, which is closer to what users run.
# Its packages are pure Ruby, and are unpacked, not installed. They are kept in QUEEN_CACHE/rails; delete that to get newer ones.
. "$(dirname "$0")/env.sh"

rails=$CACHE/rails
if [ ! -d "$rails" ]; then
	mkdir -p "$CACHE"
	work=$(mktemp -d "$rails.XXXXXX")
	trap 'rm -rf "$work"' EXIT
	unpack_from trixie "$work" '^ruby-(act|concurrent|connection-pool|erubi|globalid|i18n|loofah|rack|rails-|thor|zeitwerk)' \
		ruby-railties ruby-activerecord ruby-actionmailer ruby-useragent >&2 || die "cannot fetch Rails from Debian 13"
	chmod 755 "$work"
	mv -T "$work" "$rails" || [ -d "$rails" ]
fi
gems=$rails/usr/share/rubygems-integration/all/gems
printf '%s:' "$gems"/*/lib "$gems"/concurrent-ruby-[0-9]*/lib/concurrent-ruby
say "$rails/usr/lib/ruby/vendor_ruby"
