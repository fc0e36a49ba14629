# toolchain.sh: a compiler and libraries whose output runs on other Linuxes than this one; to be sourced by tools/release.sh.
#
# The compiler is conda-forge's, with the headers and libraries of glibc 2.28. The other libraries are Debian 12's, whatever this
# machine is, because CI tests the program with those. They are kept in QUEEN_CACHE/release-*; delete that to get Debian's fixes.
# shellcheck shell=bash disable=SC2034,SC2154,SC2164 # the files of this folder share their variables, and "set -e"

glibc=2.28
# These have the same file name and interface on every Linux, and their security fixes should come from there.
system_libraries=(libpq.so.5 libcurl.so.4 libcrypto.so.3 libarchive.so.13 libexpat.so.1 liblzma.so.5 libz.so.1)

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
	mkdir -p "$kit.new"/{debian,include,lib,licenses}
	cd "$kit.new"
	linked=(libbz2-1.0 libcsv3 libuchardet0 libzstd1 libxxhash0 libfmt-dev libkainjow-mustache-dev)
	unpack_from bookworm "$PWD/debian" '^$' "${linked[@]}" lib{archive,bz2,csv,curl4-openssl,expat1,lzma,pq,ssl,uchardet,xxhash}-dev \
		zlib1g{,-dev} lib{archive13,curl4,expat1,lzma5,pq5,ssl3} base-files
	cp -R debian/usr/include/{.,x86_64-linux-gnu/.,postgresql/.} "$conda"/include/zstd*.h include
	cp debian/usr/lib/*/lib{bz2,csv,uchardet}.a "$conda/lib/libzstd.a" lib
	for library in "${system_libraries[@]}"; do stub "$library"; done

	# Debian has these two only as shared libraries, whose names change with each of its releases.
	(cd debian && debian_sources simdjson cpp-httplib)
	cp -R debian/simdjson/include/. debian/cpp-httplib/httplib.h include
	"$cxx" -std=gnu++20 "${flags[@]}" -DNDEBUG -Iinclude -Idebian/simdjson/src -c debian/simdjson/src/simdjson.cpp -o lib/simdjson.o

	for package in "${linked[@]}"; do cp "debian/usr/share/doc/$package/copyright" "licenses/$package"; done
	for package in simdjson cpp-httplib; do cp "debian/$package/debian/copyright" "licenses/$package"; done
	cp debian/usr/share/common-licenses/{Apache-2.0,LGPL-2.1,MPL-1.1} licenses # those files refer to them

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
	# --exclude-libs: a server has a zstd of its own, and neither may call the other's functions.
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
