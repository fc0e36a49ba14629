const { PrismaPg } = require('@prisma/adapter-pg');
const { PrismaClient } = require('@prisma/client');

// by default, Prisma gives a transaction two seconds to begin and five to end
const transactionOptions = { maxWait: 3600000, timeout: 3600000 };
const prisma = new PrismaClient({ adapter: new PrismaPg({ database: 'app' }), transactionOptions });

async function main() {
  ...
}

main().finally(() => prisma.$disconnect());
