#!/usr/bin/env bash
# source.sh archive FILE.zip | git URL: built and installed by an ordinary user whose sudo is for the installation, as the
# documents say; the main job runs where no checkout is.
. "$(dirname "$0")/check.sh"
how=$1 source=$2
config=$(echo /usr/lib/postgresql/*/bin/pg_config)

useradd -m -s /bin/bash dev
echo 'dev ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/dev

case $how in
	archive)
		check "pgxn install" as_user dev "pgxn install --sudo sudo --pg_config $config $source"
		;;
	git)
		chown -R dev "${source#file://}" # git reads no other user's repository
		check "git clone" as_user dev "git clone -q $source queen"
		check "make, without the libraries of the program" as_user dev "cd queen && make -j2 >../log && grep 'program queen is left out' ../log"
		check "sudo make install" as_user dev "cd queen && sudo make install"
		check "sudo make uninstall takes it away" as_user dev "cd queen && sudo make uninstall && ! ls /usr/share/postgresql/*/extension/queen* && sudo make install"
		check "nothing of root's is left in the checkout" as_user dev "cd queen && make clean && [ -z \"\$(git status --porcelain --ignored)\" ]"
		rm -rf /home/dev/queen
		;;
esac
preload
check "the server starts with queen preloaded" restart
main_job app
check "the main job runs" [ "${PIPESTATUS[0]}" = 0 ]
if [ "$how" = archive ]; then
	# pgxn runs the server's own psql, which does not know the port of Debian's cluster
	PGPORT=$(pg_lsclusters -h | awk 'NR == 1 { print $3 }')
	export PGPORT
	check "pgxn load" as_postgres bash -c "createdb loaded && pgxn load --yes --pg_config $config -d loaded $source"
	check "loads the extension" is queen loaded "SELECT extname FROM pg_extension WHERE extname = 'queen'"
	check "pgxn unload" as_postgres pgxn unload --yes --pg_config "$config" -d loaded "$source"
fi
