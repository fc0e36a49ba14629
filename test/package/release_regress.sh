#!/usr/bin/env bash
# release_regress.sh BINDIR: puts the release's archive into that server, and runs the regression tests with queen preloaded.
. "$(dirname "$0")/check.sh"
bin=$1 user=${RUN_USER:-postgres}
server=$("$bin/pg_config" --version)
major=${server#* } major=${major%%[!0-9]*}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work" && chmod 755 . && install -d -o "$user" out || exit

tar -xf "$here"/../release/queen-*-pg"$major"-*.tar.gz &&
	cp lib/* "$("$bin/pg_config" --pkglibdir)" && cp -R share/* "$("$bin/pg_config" --sharedir)" || exit

cp -R "$here/../regress" test
echo "LOAD 'queen_cluster';" | tee test/sql/cluster.sql >test/expected/cluster.out
# Three tests call entry points that no release contains.
for file in $(grep -l queen_test test/sql/*.sql | xargs -n 1 basename); do
	sed -i -E "/^test:/ s/ ${file%.sql}( |\$)/\1/; /^test:\$/d" test/regress.schedule
done

regress() {
	setpriv --reuid="$user" --regid="$(id -g "$user")" --init-groups env PATH="$bin:/usr/bin:/bin" HOME="$work/out" \
		"$(dirname "$("$bin/pg_config" --pgxs)")/../test/regress/pg_regress" --bindir="$bin" --inputdir="$work/test" --outputdir="$work/out" \
		--temp-instance="$work/out/instance" --no-locale --encoding=UTF8 --temp-config="$work"/test/{regress,hotlist}.conf \
		--schedule=test/regress.schedule cluster >log 2>&1
}
if regress; then
	echo "ok the archive on $server: $(grep -o 'All .* passed' log)"
else
	echo "not ok the archive passes the regression tests on $server"
	{ grep -E 'FAILED|^not ok' log || tail log out/log/*; head -n 100 out/regression.diffs; } | sed 's/^/    /'
fi
