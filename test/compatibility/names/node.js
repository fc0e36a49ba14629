// node.js DIR: prints the facts of the public names of the compiled package in DIR.
const path = require('node:path');
const ts = require('typescript');

const root = path.resolve(process.argv[2]);
const entries = Object.entries(require(`${root}/package.json`).exports).filter(([, file]) => file.endsWith('.js'));
const declarations = (file) => path.join(root, file.replace(/js$/, 'd.ts'));
const program = ts.createProgram(entries.map(([, file]) => declarations(file)),
  { strict: true, lib: ['lib.es2022.d.ts'], types: [], module: ts.ModuleKind.Node16 });
const checker = program.getTypeChecker();
const isOurs = (node) => node?.getSourceFile().fileName.startsWith(`${root}/dist/`);

// A line for each part of a union or an intersection, so that it may gain parts.
function describeType(name, node) {
  if (ts.isUnionTypeNode(node) || ts.isIntersectionTypeNode(node)) node.types.forEach((part) => describeType(name, part));
  else if (ts.isTypeLiteralNode(node)) describeMembers(name, checker.getTypeFromTypeNode(node));
  else console.log(name, 'may be', node.getText().replace(/\{.*\}/s, '{}').replace(/\s+/g, ' '));
}

function describeSignature(name, { parameters, type }) {
  parameters.forEach((parameter, position) => {
    if (!parameter.questionToken && !parameter.dotDotDotToken) console.log(name, 'requires argument', position);
    console.log(`${name}(${position})`);
    describeType(`${name}(${position})`, parameter.type);
  });
  if (type) describeType(`${name}()`, type);
}

function describeMembers(owner, type) {
  for (const member of checker.getPropertiesOfType(type)) {
    const node = member.declarations?.[0];
    if (!isOurs(node) || ts.isPrivateIdentifier(node.name)) continue;
    if (ts.getCombinedModifierFlags(node) & ts.ModifierFlags.NonPublicAccessibilityModifier) continue;
    const isInput = /Options$|\.New\w+$|\(\d\)$|Logger$/.test(owner);
    if (isInput && !(member.flags & ts.SymbolFlags.Optional)) console.log(owner, 'requires', member.name);
    describe(`${owner}.${node.name.getText()}`, member);
  }
}

function describe(name, symbol) {
  console.log(name);
  for (const node of symbol.declarations) {
    if (ts.isClassDeclaration(node) || ts.isInterfaceDeclaration(node)) {
      node.members.filter(ts.isConstructorDeclaration).forEach((constructor) => describeSignature(name, constructor));
      describeMembers(name, checker.getDeclaredTypeOfSymbol(symbol));
      describeMembers(name, checker.getTypeOfSymbol(symbol));
    } else if (node.parameters && !ts.isAccessor(node)) {
      describeSignature(name, node);
    } else if (node.type) {
      describeType(name, node.type);
    }
  }
}

// Declarations have no defaults, so these come from a worker. All others are the server's.
function describeDefaults() {
  const { Worker } = require(root);
  const handler = () => {};
  const { settings } = new Worker().workBatch('workBatch', handler).consume('consume', handler).consumeBatch('consumeBatch', handler);
  for (const option of ['cluster', 'concurrency', 'prefetch', 'stopTimeout']) console.log(`pg-queen.Worker defaults ${option} to ${settings[option]}`);
  for (const source of settings.sources) {
    for (const option of ['batchSize', 'group', 'start'].filter((name) => source[name] !== undefined)) {
      console.log(`pg-queen.Worker.${source.queue} defaults ${option} to ${source[option]}`);
    }
  }
}

for (const [entry, file] of entries) {
  const name = path.join('pg-queen', entry);
  for (const symbol of checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(declarations(file))))) {
    describe(`${name}.${symbol.name}`, symbol.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol);
    if (symbol.name in require(path.join(root, file))) console.log(`${name}.${symbol.name} exists at run time`);
  }
}
describeDefaults();
