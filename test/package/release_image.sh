#!/usr/bin/env bash
# release_image.sh: queen runs from the extension image, mounted read-only beside a server that lacks it, as in CloudNativePG.
. "$(dirname "$0")/check.sh"
mounted=/extensions/queen

mount_image() {
	skopeo copy "oci-archive:$1" oci:/tmp/image:queen && umoci raw unpack --image /tmp/image:queen /tmp/unpacked &&
		mkdir -p $mounted && mount --bind -o ro /tmp/unpacked $mounted
}
check "the image is copied, unpacked and mounted" mount_image /srv/release/queen-*-pg18-*.oci.tar
check "... read-only" not touch $mounted/lib/new
tar -xf /srv/release/queen-cli-*.tar.gz -C /usr/local

cat >/etc/postgresql/18/main/conf.d/queen.conf <<-END
	extension_control_path = '\$system:$mounted/share'
	dynamic_library_path = '\$libdir:$mounted/lib'
	shared_preload_libraries = 'queen'
	allow_alter_system = off
END
check "the server starts with queen preloaded" restart
check "... from the image" as_postgres grep $mounted/lib/queen.so "/proc/$(head -n 1 /var/lib/postgresql/18/main/postmaster.pid)/maps"
check "queen check has no objection" as_postgres queen check
check "the extension is created" sql postgres "CREATE EXTENSION queen"
check "... in the image's version" is "$(sed -nE "s/^default_version = '(.*)'/\1/p" $mounted/share/extension/queen.control)" postgres \
	"SELECT extversion FROM pg_extension WHERE extname = 'queen'"
check "a delayed job is sent to a handler" sql postgres "CREATE TABLE done (job jsonb);
	CREATE FUNCTION handle(job jsonb) RETURNS void LANGUAGE sql AS 'INSERT INTO done VALUES (job)';
	SELECT queen.declare_handler('mail', 'handle(jsonb)'), queen.enqueue('mail', '4711', delay => '1 s')"
check "... which runs it" eventually is 4711 postgres "TABLE done"
check "queen_cluster's library loads" sql postgres "LOAD 'queen_cluster'"
check "a smart shutdown ends" pg_ctlcluster 18 main stop -m smart
