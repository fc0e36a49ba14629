#!/usr/bin/env bash
# release_old_libraries.sh FOLDER SYSTEM: the release's program passes tests of test/cli with the libraries of tools/pinned/SYSTEM.
#
# These are conda-forge's nearest versions, with the glibc 2.34 of the toolchain. The server and the tests use this machine's.
. "$(dirname "$0")/../../tools/env.sh"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
tar -xf "$1"/queen-cli-*.tar.gz -C "$work"
cd "$TOP"

prefix() { dirname "$(tools/need_conda.sh "$1")"; }
sysroot=$(prefix release-program)/x86_64-conda-linux-gnu/sysroot
# conda-forge built libcurl 7.76 only for OpenSSL 1.1, so RHEL's libcrypto.so.3 is Ubuntu's.
libraries=$sysroot/lib64:$(prefix "$2")/lib:$(prefix ubuntu-22.04)/lib
loader=("$sysroot/lib64/ld-linux-x86-64.so.2" --inhibit-cache --library-path "$libraries")

verdict "$2: the program finds each library, and none of this machine's" \
	"$("${loader[@]}" --list "$work/bin/queen" 2>&1 | grep -vF -e "$CACHE/conda/" -e linux-vdso)"
verdict "$2: they have all its symbols" "$(LD_BIND_NOW=1 "${loader[@]}" "$work/bin/queen" --version 2>&1 >/dev/null || say failed)"

[ "$failed" = 0 ] || exit 1

install /dev/stdin "$work/queen" <<-END
	#!/usr/bin/env bash
	GCONV_PATH=${sysroot@Q}/usr/lib64/gconv exec ${loader[*]@Q} ${work@Q}/bin/queen "\$@"
END
QUEEN_PROGRAM=$work/queen PATH=$work:$PATH test/cli/run.sh work_url send look ui | sed -E "s/^(not )?ok /&$2: /"
