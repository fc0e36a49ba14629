# Adds the packages of a release to an image that has Debian's layout of PostgreSQL. Build it in the folder of the release's files.
# BASE_USER is the user that BASE runs as: 26 in CloudNativePG's images.
ARG BASE=postgres:18

FROM ${BASE}
ARG BASE_USER=root
USER root
COPY postgresql-*-queen_*.deb queen-cli_*.deb image-* /tmp/queen/
# PostgreSQL's own image starts as root, and its entrypoint learns to preload and create the extension. An operator does both itself.
RUN set -e; \
	major=$(basename /usr/lib/postgresql/*/); \
	entrypoint=/usr/local/bin/docker-entrypoint.sh; \
	apt-get update; \
	DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends /tmp/queen/postgresql-$major-queen_*.deb /tmp/queen/queen-cli_*.deb; \
	if [ "$BASE_USER" = root ] && [ -e $entrypoint ]; then \
		for program in postgres pg_ctl; do install /tmp/queen/image-$program /usr/local/bin/$program; done; \
		install -D -m 644 /tmp/queen/image-entrypoint.sh /usr/local/lib/queen/entrypoint.sh; \
		sed -i 's|^if ! _is_sourced; then$|. /usr/local/lib/queen/entrypoint.sh\n&|' $entrypoint; \
		grep -q lib/queen/entrypoint.sh $entrypoint; \
		echo "shared_preload_libraries = 'queen'" >>/usr/share/postgresql/$major/postgresql.conf.sample; \
	fi; \
	rm -rf /var/lib/apt/lists/* /tmp/queen
USER ${BASE_USER}
