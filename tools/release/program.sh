# program.sh: the program queen, for any Linux that has the system's libraries of toolchain.sh; to be sourced by tools/release.sh.
# shellcheck shell=bash disable=SC2154 # the files of this folder share their variables

# The first with closefrom(). No Linux that has OpenSSL 3 has an older one.
program_glibc=2.34

# make_program ARGUMENT…: for cli/Makefile. The program runs here to write its manual page and completion.
#
# conda's libstdc++ is configured for a glibc without pthread_cond_clockwait(). It would convert each deadline to the wall clock,
# where time_point::max() overflows, so a thread that waits without a limit would spin.
make_program() {
	local libraries=("${system_libraries[@]/#lib/-l}") sysroot
	sysroot=$("$TOP/tools/need_conda.sh" release-program)
	sysroot=${sysroot%/bin}/x86_64-conda-linux-gnu/sysroot
	CXX=$cxx mk -s -C "$TOP/cli" BUILD="$work/cli" CXXFLAGS="${flags[*]} --sysroot=$sysroot -ffile-prefix-map=$TOP/=" \
		CPPFLAGS=-D_GLIBCXX_USE_PTHREAD_COND_CLOCKWAIT LDFLAGS="$link_flags -Wl,--sysroot=$sysroot -s" \
		library_flags="-isystem$kit/include -DFMT_HEADER_ONLY -DSIMDJSON_THREADS_ENABLED=1" \
		libraries="$kit/lib/simdjson.o -lcsv ${libraries[*]%.so.*}" "$@"
}

build_program() {
	rm -f "$work/cli/queen" # make does not notice other options of the linker
	make_program
	glibc=$program_glibc portable "$work/cli/queen" "${system_libraries[@]}"
}

# program_tree ROOT PREFIX ARGUMENT…
program_tree() {
	rm -rf "$1"
	make_program install DESTDIR="$1" PREFIX="$2" "${@:3}"
	add_licenses "$1$2/share/doc/queen-cli/licenses" "$kit"/licenses/*
	rm "$1$2/share/doc/queen-cli/licenses/"lib{zstd1,lz4-1}.copyright # only the extension has them
}

pack_program() {
	local root=$work/root
	program_tree "$root" ''
	make_archive "$root" "$out/queen-cli-$version-linux-amd64.tar.gz"

	# Debian 13 has renamed some of these packages, which still provide the old names.
	program_tree "$root" /usr ZSH_DIR=share/zsh/vendor-completions
	gzip -9n "$root/usr/share/man/man1/queen.1"
	make_deb "$root" queen-cli \
		"libc6 (>= $program_glibc), libpq5 (>= 12), libcurl4 (>= 7.76), libssl3, libmicrohttpd12 (>= 0.9.72), libsmartcols1 (>= 2.36), bzip2, xz-utils, zstd" embedded-library

	program_tree "$root" /usr
	make_rpm "$root" queen-cli "command line, web pages and worker for queues in PostgreSQL" \
		"Requires: libcurl >= 7.76, bzip2, gzip, xz, zstd" "Recommends: python3-openpyxl" \
		"License: PostgreSQL AND LGPL-2.1-or-later AND Apache-2.0 AND MIT AND BSL-1.0 AND BSD-3-Clause AND BSD-2-Clause AND $gcc_license"
}

# RHEL has no libcsv, so it is linked in. Its license then asks for its source, and for the means to link a changed one.
pack_source() {
	local root=$work/root/queen-source-$version
	rm -rf "$work/root"
	copy_checkout "$root/queen"
	cp -R "$kit/sources/." "$root"
	make_archive "$work/root" "$out/queen-source-$version.tar.gz"
}
