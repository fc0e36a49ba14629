#!/usr/bin/env bash
# release_start.sh MAJOR: types the first three commands of the guide's installation.md, as a user with sudo who has the release's files.
. "$(dirname "$0")/check.sh"

# shellcheck disable=SC2016 # a fence of Markdown
mapfile -t typed < <(sed -n '/^```sh$/,/^```$/{/^```/!p}' /srv/installation.md | sed "s/postgresql-15-/postgresql-$1-/")
useradd -m ann
echo 'ann ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ann
cp /srv/release/* ~ann

check "Debian $(cat /etc/debian_version) has no server" not ls /usr/lib/postgresql
check "${typed[0]}" as_user ann "${typed[0]}"
check "... and no compiler came with it" not command -v g++ gcc cc clang
as_user ann "${typed[1]} >said || touch failed" &
eventually eval 'grep -qs ^pages: ~ann/said || [ -e ~ann/failed ]'
check "${typed[1]}" test ! -e ~ann/failed
finishes() { as_user ann "${typed[2]}" | grep '"outcome": *"completed"'; }
check "${typed[2]}" finishes
shows_queue() { curl -fsSL -b '' "$(sed -n 's/^pages: *//p' ~ann/said)" | grep -w mail; }
check "the web UI shows the queue" shows_queue
