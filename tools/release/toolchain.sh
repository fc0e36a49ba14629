# toolchain.sh: a compiler and libraries whose output runs on other Linuxes than this one; to be sourced by tools/release.sh.
#
# The compiler is conda-forge's, with the headers and libraries of glibc 2.28. The other libraries are Debian 12's, whatever this
# machine is, because CI tests the program with those. They are kept in QUEEN_CACHE/release-*; delete that to get Debian's fixes.
# shellcheck shell=bash disable=SC2034,SC2154,SC2164 # the files of this folder share their variables, and "set -e"

glibc=2.28
# These have the same file name and interface on RHEL 9, Ubuntu 22.04 and Debian, and their security fixes should come from there.
system_libraries=(libpq.so.5 libcurl.so.4 libcrypto.so.3 libmicrohttpd.so.12 libsmartcols.so.1)

# stub LIBRARY: exports the same names without versions. Debian's libcurl has versions that Red Hat's lacks.
stub() {
	nm -D --defined-only --without-symbol-versions "$(find debian -name "$1")" | awk '$2 == "T" && !seen[$3]++ { print "void " $3 "() {}" }' |
		"$cxx" -x c -w -shared -nostdlib -Wl,-soname,"$1" -o "lib/${1%.*}" -
}

# debian_sources PACKAGE…: unpacked and patched, in folders of their names
debian_sources() {
	local package own=(-q -o Dir::Etc::SourceList="$PWD/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$PWD/lists"
		-o Dir::Cache="$PWD" -o APT::Sandbox::User="$(id -un)")
	mkdir -p lists/partial
	say "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $DEBIAN_MIRROR bookworm main" >sources.list
	apt-get "${own[@]}" update
	apt-get "${own[@]}" source --download-only "$@"
	for package; do dpkg-source -x "$package"_*.dsc "$package"; done
}

make_libraries() (
	rm -rf "$kit.new"
	mkdir -p "$kit.new"/{debian,include,lib,licenses,sources}
	cd "$kit.new"
	linked=(libcsv3 libzstd1 liblz4-1 libxxhash0 libfmt-dev libkainjow-mustache-dev rapidjson-dev) # debian/copyright and the manual name them
	unpack_from bookworm "$PWD/debian" '^$' "${linked[@]}" lib{csv,curl4-openssl,microhttpd,pq,smartcols,ssl,xxhash}-dev \
		lib{curl4,microhttpd12,pq5,smartcols1,ssl3} base-files
	cp -R debian/usr/include/{.,x86_64-linux-gnu/.,postgresql/.} "$conda"/include/{zstd*,lz4}.h include
	cp debian/usr/lib/*/libcsv.a "$conda"/lib/lib{zstd,lz4}.a lib
	for library in "${system_libraries[@]}"; do stub "$library"; done

	(cd debian && debian_sources simdjson libcsv)
	mv debian/libcsv sources
	# Debian has simdjson only as a shared library, whose name changes with each of its releases.
	cp -R debian/simdjson/include/. include
	"$cxx" -std=gnu++20 "${flags[@]}" -DNDEBUG -Iinclude -Idebian/simdjson/src -c debian/simdjson/src/simdjson.cpp -o lib/simdjson.o

	for package in "${linked[@]}"; do cp "debian/usr/share/doc/$package/copyright" "licenses/$package.copyright"; done
	cp debian/simdjson/debian/copyright licenses/simdjson.copyright
	cp debian/usr/share/common-licenses/{Apache-2.0,LGPL-2.1} licenses # those files refer to them

	# conda's compiler would make its output look for libraries in its own folder.
	sed 's/%{!static:-rpath [^}]*}//' "$("$cxx" -print-file-name=specs)" >specs
	rm -r debian
	mv -T "$kit.new" "$kit"
)

prepare_toolchain() {
	conda=$("$TOP/tools/need_conda.sh" release)
	conda=${conda%/bin}
	cxx=$conda/bin/x86_64-conda-linux-gnu-g++
	kit=$CACHE/release-$(cat "${BASH_SOURCE[0]}" "$TOP/tools/pinned/release/conda.txt" | sha256sum | cut -c-12)
	flags=(-O2 -fPIC -fstack-protector-strong -fstack-clash-protection -D_FORTIFY_SOURCE=2)
	# --exclude-libs: a server has a zstd and an LZ4 of its own, and neither may call the other's functions.
	link_flags="-specs=$kit/specs -L$kit/lib -static-libstdc++ -static-libgcc -Wl,--as-needed,--exclude-libs,ALL,-z,relro"
	[ -d "$kit" ] || step "libraries to link" make_libraries
}

# portable FILE LIBRARY…: it needs no other libraries than those and an old glibc
portable() {
	local found
	found=$(
		objdump -p "$1" | awk '$1 ~ /^(NEEDED|RPATH|RUNPATH)$/ { print $2 }' |
			grep -vxFf <(printf '%s\n' lib{c,m}.so.6 libpthread.so.0 libdl.so.2 librt.so.1 ld-linux-x86-64.so.2 "${@:2}") || true
		objdump -p "$1" | grep -o 'GLIBC_.*' | sort -uV - <(say "GLIBC_$glibc") | sed "1,/^GLIBC_$glibc\$/d"
	)
	[ -z "$found" ] || die "${1##*/} needs ${found//$'\n'/, }"
}
