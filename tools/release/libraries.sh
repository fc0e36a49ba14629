# libraries.sh: the packages of clients/, each checked by its ecosystem's tool, if it has one; to be sourced by tools/release.sh.
# shellcheck shell=bash disable=SC2154,SC2164 # the files of this folder share their variables, and "set -e"

# enter_library NAME: a copy without what git ignores, since the tools write there and pack what they find
enter_library() {
	rm -rf "$work/checkout"
	copy_checkout "$work/checkout"
	cd "$work/checkout/clients/$1"
}

pack_python() (
	enter_library python
	"$conda/bin/python" -I -m build --wheel --no-isolation --outdir "$out" .
	"$conda/bin/python" -I -m twine check --strict "$out"/*.whl
)

# This is --strict, except that queen has no home page to name yet.
pack_ruby() (
	enter_library ruby
	gem build activejob-queen.gemspec --output "$out/activejob-queen-$version.gem" 2>&1 | tee "$work/gem.log"
	! grep WARNING "$work/gem.log" | grep -qvE 'no homepage specified|See .* for help' || die "gem build has warnings"
)

pack_node() (
	"$TOP/tools/need_npm.sh"
	"$TOP/tools/need_pinned.sh" npm-release
	enter_library node
	ln -s "$TOP/build/npm/node_modules" .
	npm pack --pack-destination "$out"
	"$TOP/build/npm-release/node_modules/.bin/publint" run --strict "$out/pg-queen-$version.tgz"
)

# Go has no format for a module outside a registry, so this is the folder itself, for a line "replace" in go.mod.
pack_go() (
	enter_library go
	mkdir ../archive && cp -r . "../archive/queen-go-$version"
	make_archive ../archive "$out/queen-go-$version.tar.gz"
)
