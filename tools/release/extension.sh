# extension.sh: queen and queen_cluster for one major version of PostgreSQL; to be sourced by tools/release.sh.
# shellcheck shell=bash disable=SC2154 # the files of this folder share their variables

# build_extension MAJOR: installs into $work/pgMAJOR/files, with this machine's PGXS and the headers of the oldest minor version.
# Newer headers may turn a macro or an inline function into a call of something that older servers lack.
build_extension() {
	local dir=$work/pg$1 server library missing
	server=$("$TOP/tools/postgresql.sh" "$1")
	rm -rf "$dir"/{files,*.so} # make does not notice other options of the linker
	mkdir -p "$dir"
	CXX=$cxx mk -s -C "$dir" -f "$TOP/Makefile" install DESTDIR="$dir/files" pkglibdir=/lib datadir=/share \
		CXXFLAGS="${flags[*]} -fno-strict-aliasing -fwrapv -ffile-prefix-map=$TOP/=" CPPFLAGS="-DNDEBUG -idirafter$kit/include" \
		LDFLAGS="$link_flags -pthread -Wl,-z,now" rpath= libdir="$kit/lib" includedir="$server/include" includedir_{server,internal}="$server/include/server"
	add_licenses "$dir/files/licenses" "$kit"/licenses/lib{zstd1,lz4-1,xxhash0}.copyright

	for library in "$dir"/files/lib/*.so; do
		portable "$library" libpq.so.5
		# The linker leaves a module's unknown symbols to the server, even those that only a newer glibc has. strlcpy is in the
		# server wherever it is not in glibc.
		missing=$(comm -23 <(nm -D -u "$library" | awk '$1 == "U" && $2 !~ /@GLIBC|^strlcpy$/ { print $2 }' | sort) \
			<(nm -D -j --defined-only --without-symbol-versions "$server/bin/postgres" "$kit/lib/libpq.so" | sort -u))
		[ -z "$missing" ] || die "${library##*/} needs what the oldest PostgreSQL $1 lacks: $missing"
	done
}

# oldest_server MAJOR: as packages spell it, such as 15.1 or 19~rc1
oldest_server() {
	sed -nE 's/^#define PG_VERSION "([^ "]*).*/\1/p' "$("$TOP/tools/postgresql.sh" "$1")/include/server/pg_config.h" | sed -E 's/[a-z]/~&/'
}

# extension_tree MAJOR ROOT LIB SHARE DOC: the files where a system's server has them
extension_tree() {
	local files=$work/pg$1/files
	rm -rf "$2"
	install -D -m 755 -t "$2$3" "$files"/lib/*
	install -D -m 644 -t "$2$4/extension" "$files"/share/extension/*
	install -D -m 644 -t "$2$5/licenses" "$files"/licenses/*
}

pack_extension() {
	local root=$work/root name=postgresql-$1-queen summary="message queues inside PostgreSQL $1" oldest script
	local archive=$out/queen-$version-pg$1-linux-amd64.tar.gz
	oldest=$(oldest_server "$1")
	make_archive "$work/pg$1/files" "$archive"
	[ "$1" -lt 18 ] || make_image "$archive" "$version-pg$1" "${archive%.tar.gz}.oci.tar"

	extension_tree "$1" "$root" "/usr/lib/postgresql/$1/lib" "/usr/share/postgresql/$1" "/usr/share/doc/$name"
	mkdir "$root/DEBIAN"
	for script in prerm postinst; do
		sed -e "/^#PRELOADING#\$/{r $TOP/debian/preloading.in" -e 'd}' "$TOP/debian/$script.in" | sed "s/PGVERSION/$1/g; /^#DEBHELPER#/d" |
			install /dev/stdin "$root/DEBIAN/$script"
	done
	make_deb "$root" "$name" "postgresql-$1 (>= $oldest), libc6 (>= $glibc), libpq5" unstripped-binary-or-object # for backtraces

	# The names and folders of postgresql.org's RPMs, which give a release candidate the bare major version.
	extension_tree "$1" "$root" "/usr/pgsql-$1/lib" "/usr/pgsql-$1/share" "/usr/share/doc/queen_$1"
	make_rpm "$root" "queen_$1" "$summary" "Requires: postgresql$1-server >= ${oldest%~*}" \
		"License: PostgreSQL AND BSD-3-Clause AND BSD-2-Clause AND $gcc_license"
}
