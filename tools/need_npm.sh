#!/usr/bin/env bash
# need_npm.sh: installs into build/npm what the examples use and Debian lacks: Knex, Prisma and OpenTelemetry. Their tests
# are skipped without it. Prisma needs Node 20.19.
. "$(dirname "$0")/env.sh"

mkdir -p "$TOP/build/npm"
cd "$TOP/build/npm"
[ ! -d node_modules/.prisma/client ] || exit 0
npm install --prefix . --silent --no-audit --ignore-scripts pg@8 knex@3 prisma@7 @prisma/client@7 @prisma/adapter-pg@7 \
	@opentelemetry/api@1 @opentelemetry/sdk-trace-node@2
cp "$TOP/test/docs/frameworks/schema.prisma" .
# a client needs neither the engine for migrations, which Prisma would download, nor a check for updates
CHECKPOINT_DISABLE=1 PRISMA_SCHEMA_ENGINE_BINARY=/bin/true node_modules/.bin/prisma generate >/dev/null
