/** Project-specific lint rules. */

const COLUMNS = 120

/** The formatter wraps code, but not comments. */
const commentWidth = {
  create: context => ({
    Program() {
      const { lines } = context.sourceCode
      for (const { loc } of context.sourceCode.getAllComments())
        for (let line = loc.start.line; line <= loc.end.line; line++) {
          const text = lines[line - 1]
          if (text.length > COLUMNS && !text.includes('://'))
            context.report({ loc: { line, column: COLUMNS }, message: `comment exceeds ${COLUMNS} columns` })
        }
    }
  })
}

/** Encoded bytes and regular expressions cannot be wrapped. */
const UNBREAKABLE = /[\w+/]{100}|^\s*\/[^/*].*\/[a-z]*$/

/** The formatter does not wrap string literals. */
const lineWidth = {
  create: context => ({
    Program() {
      for (const [index, text] of context.sourceCode.lines.entries())
        if (text.length > COLUMNS && !UNBREAKABLE.test(text))
          context.report({ loc: { line: index + 1, column: COLUMNS }, message: `line exceeds ${COLUMNS} columns` })
    }
  })
}

const CLOCK = 'the core is sans-IO: take the clock and the random source as parameters'
const READ_NOW = new Set(['Date.now', 'Math.random'])

/** Keeps the cores deterministic: clock and randomness are injected. */
const noClock = {
  create: context => ({
    NewExpression(node) {
      if (node.callee.name === 'Date' && node.arguments.length === 0) context.report({ node, message: CLOCK })
    },
    MemberExpression(node) {
      if (READ_NOW.has(`${node.object.name}.${node.property.name}`)) context.report({ node, message: CLOCK })
    }
  })
}

const OWN_MODULES = ['vi.hoisted(() => vi.resetModules())', 'afterAll(() => void vi.resetModules())']
const SHARED_CLASSES = 'give this mock a factory: automocking mutates Node or library classes for all later test files'

/** Test files share a module cache. Without a reset, whether a mock applies depends on file order. */
const ownModules = {
  create: context => ({
    MemberExpression(node) {
      if (node.object.name !== 'vi' || node.property.name !== 'mock') return
      if (OWN_MODULES.every(line => context.sourceCode.lines.includes(line))) return
      context.report({ node, message: `a file with a mock needs these lines: ${OWN_MODULES.join('; ')}` })
    },
    CallExpression(node) {
      if (context.sourceCode.getText(node.callee) !== 'vi.mock') return
      const [name, factory] = node.arguments
      const isOwn = (name.source ?? name).value.startsWith('.')
      if (!isOwn && factory?.type !== 'ArrowFunctionExpression') context.report({ node, message: SHARED_CLASSES })
    }
  })
}

/** A path through node_modules bypasses the package's `exports`. */
function checkDeepImport(context, { source }) {
  if (String(source?.value).includes('node_modules/'))
    context.report({ node: source, message: 'only src/network/libp2p/ may import unexported files: see its README' })
}

const IMPORT_NODES = ['ImportDeclaration', 'ImportExpression', 'ExportAllDeclaration', 'ExportNamedDeclaration']

const noDeepImports = {
  create: context => Object.fromEntries(IMPORT_NODES.map(type => [type, node => checkDeepImport(context, node)]))
}

export default {
  meta: { name: 'nightshift' },
  rules: {
    'comment-width': commentWidth,
    'line-width': lineWidth,
    'no-clock': noClock,
    'no-deep-imports': noDeepImports,
    'own-modules': ownModules
  }
}
