# PostgreSQL's own image, with the extension and the program queen. See docs/reference/installation.md.
ARG PG_MAJOR=15
ARG SUITE=bookworm

FROM postgres:${PG_MAJOR}-${SUITE} AS build
ARG DEB_BUILD_OPTIONS
COPY . /queen/
RUN /queen/tools/deb.sh "$PG_MAJOR"

FROM postgres:${PG_MAJOR}-${SUITE}
COPY --from=build /queen/build/deb/postgresql-*-queen_*.deb /queen/build/deb/queen-cli_*.deb /tmp/queen/
RUN apt-get update && \
	DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends /tmp/queen/*.deb && \
	rm -rf /var/lib/apt/lists/* /tmp/queen
COPY tools/image/postgres tools/image/pg_ctl /usr/local/bin/
COPY tools/image/entrypoint.sh /usr/local/lib/queen/
# The folder of init scripts stays the user's, who may mount another over it. The last lines of the entrypoint call its functions.
RUN sed -i 's|^if ! _is_sourced; then$|. /usr/local/lib/queen/entrypoint.sh\n&|' /usr/local/bin/docker-entrypoint.sh && \
	grep -q lib/queen/entrypoint.sh /usr/local/bin/docker-entrypoint.sh
# Also for a server that is started by its full path.
RUN echo "shared_preload_libraries = 'queen'" >>"/usr/share/postgresql/$PG_MAJOR/postgresql.conf.sample"
