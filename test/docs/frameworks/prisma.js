const { PrismaPg } = require('@prisma/adapter-pg');
const { PrismaClient } = require('@prisma/client');

const prisma = new PrismaClient({ adapter: new PrismaPg({ database: 'app' }) });

async function main() {
  ...
}

main().finally(() => prisma.$disconnect());
