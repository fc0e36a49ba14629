#!/usr/bin/env bash
# fresh.sh [OPTION…] [GOAL…]: runs "make GOAL" on a fresh Debian that has nothing but make and git. Root only.
# Without a goal it runs demo and check. A goal with a blank or a slash is a command. Each goal gets a system of its own.
#
#   --suite=SUITE       bookworm (the default), trixie, sid, or experimental (sid with the next PostgreSQL)
#   --user              as an ordinary user whose sudo asks no password
#   --worktree          with the files as they are here, not the last commit
#   --objects           the same, with what has been compiled in the base system or else here, to save time
#   --srv=DIR           with no checkout, but a copy of DIR in /srv
#   --carry=build/DIR   a directory that goes along, and comes back as the goal leaves it
#   --online=COMMANDS   root runs these first; the goal then has no network but a loopback of its own
#   --keep              keep the system and say where;  --base=DIR: start from one that was kept
#   --limit=SECONDS     end a goal that takes longer
#   --possible          only see that a system can be made. If not, this and any other call says SKIPPED and exits with 77.
#
# debootstrap makes the base once, in FRESH_DIR/fresh-SUITE (/var/tmp). A goal runs in a copy and in its own name spaces, so what
# it mounts and starts ends with it. Only apt's proxy settings, local certificate authorities and the variables in "passed" go along.
major=${PG_MAJOR:-}
. "$(dirname "$0")/env.sh"
PG_MAJOR=$major # the caller's choice, not what this machine has
cd "$TOP"

passed=(CI PG_MAJOR SUITES WITHOUT TESTS FUZZ_SECONDS LANES PROVE_JOBS SUITE_TIMEOUT LINT_SKIP WERROR CXX JOBS QUEEN_LOAD_SECONDS QUEEN_DUMPS
	CLI_SANITIZE http_proxy https_proxy NODE_EXTRA_CA_CERTS)

user=root home=/root suite=bookworm limit=0 worktree='' objects='' srv='' carry='' online='' keep='' base='' possible='' goals=()
for arg in "$@"; do
	case $arg in
		--suite=bookworm | --suite=trixie | --suite=sid | --suite=experimental) suite=${arg#*=} ;;
		--srv=?* | --carry=build/?* | --online=?* | --base=?* | --limit=?*) declare "${arg#--}" ;;
		--worktree | --keep | --possible) declare "${arg#--}=1" ;;
		--objects) objects=1 worktree=1 ;; # a clone would be newer than the objects
		--user) user=dev home=/home/dev ;;
		-*) die "no such option: $arg" ;;
		*) goals+=("$arg") ;;
	esac
done
[ ${#goals[@]} -gt 0 ] || goals=(demo check)
[ -z "$base" ] || [ -e "$base/etc/debian_version" ] || die "no system in $base"
release=${suite/experimental/sid}
: "${base:=${FRESH_DIR:-/var/tmp}/fresh-$release}"

# inside SYSTEM USER COMMAND [--net]
inside() {
	local v vars=(PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin TERM=dumb HOME=/root)
	[ "$2" = root ] || vars+=("HOME=$home")
	for v in "${passed[@]}"; do [ -z "${!v:-}" ] || vars+=("$v=${!v}"); done
	# Process 1 must reap the children of killed servers. A shell does, and the final "exit" keeps it from exec'ing the command.
	# shellcheck disable=SC2016 # expanded by the inner shell
	timeout --foreground --signal=KILL "$limit" unshare --mount --pid --fork --kill-child ${4:+"$4"} bash -euc '
		# a new loopback is down; perl is on every Debian, ip is not
		[ -z "$3" ] || perl -MSocket -e "my \$up = pack(q(a16 s x22), q(lo), 0x41); socket(S, PF_INET, SOCK_DGRAM, 0) && ioctl(S, 0x8914, \$up) or die"
		mount --make-rprivate /
		mount --bind "$0" "$0" # the root must be a mount point for fresh systems to be made inside
		mount -t proc proc "$0/proc"
		mount -t sysfs -o ro sysfs "$0/sys" 2>/dev/null || mount --rbind /sys "$0/sys"
		mount --rbind /dev "$0/dev"
		mount -t tmpfs -o mode=1777 tmpfs "$0/dev/shm"
		exec chroot "$0" env -i "${@:4}" setpriv --reuid="$1" --regid="$1" --init-groups bash -c "$2; exit"
	' "$1" "$2" "$3" "${4:-}" "${vars[@]}" </dev/null
}

unavailable() { say "SKIPPED, not available: a fresh Debian $suite ($*)" && exit 77; }
[ "$(id -u)" = 0 ] || unavailable "chroot and mount need root"
free=$(df --output=avail -BM "${base%/*}" | tail -n 1 | tr -dc 0-9)
[ "$free" -ge 5000 ] || unavailable "${base%/*} has $free MB free, and 5000 may be needed"
exec {lock}<"${base%/*}" && flock "$lock" # another run may be making the base
if [ ! -e "$base/etc/debian_version" ]; then
	command -v debootstrap >/dev/null || unavailable "debootstrap is not installed"
	say "fresh.sh: making $base"
	rm -rf --one-file-system "$base.new"
	timeout 1800 debootstrap --variant=minbase --include=make,git,ca-certificates "$release" "$base.new" "$DEBIAN_MIRROR" >"$base.log" 2>&1 ||
		unavailable "debootstrap failed: $(tail -n 1 "$base.log")"
	mv "$base.new" "$base"
fi
exec {lock}<&-
reason=$(inside "$base" root true 2>&1) || unavailable "nothing runs in $base: ${reason##*$'\n'}"
[ -z "$possible" ] || exit 0

quietly() { inside "$work" root "$1" >"$work/root/setup.log" 2>&1 || { tail -n 30 "$work/root/setup.log" >&2 && die "failed: $1"; }; }

make_system() {
	work=$(mktemp -d "${base%/*}/queen-fresh.XXXXXX")
	cp -a --reflink=auto "$base/." "$work/"
	chmod 755 "$work"
	cp -L /etc/resolv.conf /etc/hosts "$work/etc/" 2>/dev/null || true
	case $suite in
		sid) say "deb $DEBIAN_MIRROR sid main" ;;
		experimental)
			printf 'deb %s main\n' "$DEBIAN_MIRROR "{sid,experimental}
			printf 'Package: postgresql* libpq*\nPin: release a=experimental\nPin-Priority: 990\n' >"$work/etc/apt/preferences.d/postgresql"
			;;
		*) printf 'deb %s main\n' "$DEBIAN_MIRROR"{" $suite"," $suite-updates","-security $suite-security"} ;;
	esac >"$work/etc/apt/sources.list"
	say force-unsafe-io >"$work/etc/dpkg/dpkg.cfg.d/fresh"
	{ grep -lE '^[[:space:]]*Acquire::(http|https|Check|Retries|Proxy)' /etc/apt/apt.conf /etc/apt/apt.conf.d/* 2>/dev/null || true; } |
		xargs -r cp -t "$work/etc/apt/apt.conf.d/"
	! cp -L /usr/local/share/ca-certificates/*.crt "$work/usr/local/share/ca-certificates/" 2>/dev/null || quietly update-ca-certificates
	[ "$user" = root ] || quietly "apt-get -q update && DEBIAN_FRONTEND=noninteractive apt-get -y -q install --no-install-recommends sudo &&
		useradd -m -s /bin/bash $user && echo '$user ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/$user"
}

add_checkout() {
	local to=$work$home/queen
	rm -rf "$to"
	if [ -n "$worktree" ]; then
		mkdir "$to"
		git -c safe.directory="$TOP" ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - | tar -x -C "$to"
	else
		git clone -q --no-hardlinks "$TOP" "$to"
	fi
	if [ -n "$objects" ]; then
		# This machine's objects are of no use there if its PostgreSQL has another minor version.
		local built=$base$home/queen
		if [ ! -d "$built/build/obj" ] || [ ! -d "$built/build/cli-quick" ]; then
			built=$TOP
			(tools/need.sh demo && mk -s && tools/with_program.sh true) >&2
		fi
		(cd "$built" && cp -a --parents build/obj build/flags build/cli-quick "$to")
		rm -f "$to"/build/{obj/module.o,cli-quick/queen} # to see that the compiler, the headers and the libraries are right
	fi
	[ -z "$carry" ] || { mkdir -p "$carry" && cp -R --parents "$carry" "$to"; }
	chroot "$work" chown -R "$user:" "$home/queen"
}

work='' failures=0
finish() { if [ -n "$work" ]; then if [ -n "$keep" ]; then say "kept: $work"; else rm -rf --one-file-system "$work"; fi; fi; }
trap finish EXIT
trap 'exit 130' INT TERM

for goal in "${goals[@]}"; do
	start=$SECONDS rc=0 command=$goal
	[[ $goal == *[\ /]* ]] || command="make $goal"
	make_system
	if [ -n "$srv" ]; then
		cp -R "$srv/." "$work/srv/"
		chmod -R a+rX "$work/srv"
	else
		add_checkout
		command="cd queen && $command"
	fi
	[ -z "$online" ] || quietly "$online"
	say "fresh.sh: ==== ${goal:0:60} on $suite as $user"
	inside "$work" "$user" "cd && $command" ${online:+--net} || rc=$?
	[ -z "$carry" ] || cp -R "$work$home/queen/$carry/." "$carry"
	say "fresh.sh: ==== exit status $rc, $((SECONDS - start)) s"
	[ "$rc" = 0 ] || failures=$((failures + 1))
	finish
	work=''
done
[ "$failures" = 0 ]
