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
# The name sorts before the user's scripts, which may create queues.
RUN echo 'CREATE EXTENSION queen;' >/docker-entrypoint-initdb.d/000-queen.sql
# A new volume preloads queen whatever the command is; CMD is for a volume that another image has created.
RUN echo "shared_preload_libraries = 'queen'" >>"/usr/share/postgresql/$PG_MAJOR/postgresql.conf.sample"
CMD ["postgres", "-c", "shared_preload_libraries=queen"]
