import { isBuiltin } from 'node:module'
import { relative } from 'node:path'
import { rolldown } from 'rolldown'
import ts from 'typescript'

const NODE_GLOBALS = new Set(['Buffer', 'process', 'setImmediate', 'clearImmediate', 'require', 'global'])
/** A browser's timer is a number. */
const TIMER_METHODS = new Set(['unref', 'refresh', 'hasRef'])
/** Node 26 has these, and the oldest browsers of docs/browsers.md do not. */
const NEWER_METHODS = new Set(['getOrInsert', 'getOrInsertComputed'])
const NEWER_GLOBALS = new Set(['Temporal', 'DisposableStack', 'AsyncDisposableStack'])
/** A tab has no schedule, so it never gets to the dates in this file. */
const UNUSED_IN_TABS = 'src/worker/owner/schedule.ts'

/**
 * Follows the run-time imports of `entries` as a browser build does, and lists every use of Node in the files reached.
 * @param {string[]} entries
 * @returns {Promise<string[]>}
 */
export async function portabilityProblems(entries) {
  const problems = []
  /** @type {Map<string, string>} */
  const importers = new Map()
  const chain = file => (importers.has(file) ? `${chain(importers.get(file))} → ` : '') + relative('.', file)
  const report = (file, what) => problems.push(`${chain(file)} ${what}, which browsers lack: see src/platform/`)
  const plugin = {
    name: 'portable',
    async resolveId(id, importer) {
      if (importer === undefined) return undefined
      if (isBuiltin(id)) report(importer, `imports ${id}`)
      if (!/^[.#]/.test(id)) return { id, external: true }
      const resolved = await this.resolve(id, importer)
      if (resolved !== null && !importers.has(resolved.id) && !entries.includes(relative('.', resolved.id)))
        importers.set(resolved.id, importer)
      return resolved
    },
    transform(code, file) {
      if (!file.endsWith('.ts') || file.endsWith(UNUSED_IN_TABS)) return
      for (const name of nodeUses(file, code)) report(file, `uses ${name}`)
    }
  }
  const options = { input: entries, platform: 'browser', moduleTypes: { '.py': 'text' }, logLevel: 'silent' }
  const bundle = await rolldown({ ...options, plugins: [plugin] })
  await bundle.generate({})
  await bundle.close()
  return problems
}

/** @returns {Set<string>} what the file uses that browsers lack: globals that it does not declare, methods, `using` */
function nodeUses(file, code) {
  const [used, declared] = [new Set(), new Set()]
  const visit = node => {
    if (ts.isTypeNode(node) && !ts.isExpressionWithTypeArguments(node)) return
    if (ts.isVariableDeclarationList(node) && (node.flags & ts.NodeFlags.Using) !== 0) used.add('using')
    if (ts.isIdentifier(node)) {
      const { parent, text } = node
      const isName = parent.name === node && !ts.isShorthandPropertyAssignment(parent)
      const isMissingMethod = TIMER_METHODS.has(text) || NEWER_METHODS.has(text)
      if (isName && ts.isPropertyAccessExpression(parent) && isMissingMethod) used.add(`.${text}()`)
      if (isName && (ts.isImportSpecifier(parent) || ts.isVariableDeclaration(parent) || ts.isParameter(parent)))
        declared.add(text)
      if (!isName && parent.propertyName !== node && (NODE_GLOBALS.has(text) || NEWER_GLOBALS.has(text))) used.add(text)
    }
    ts.forEachChild(node, visit)
  }
  visit(ts.createSourceFile(file, code, ts.ScriptTarget.Latest, true))
  return new Set([...used].filter(name => !declared.has(name)))
}
