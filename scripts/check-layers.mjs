// Applies the rules of config/dependency-cruiser.cjs, checks that no two directories of src/ import each other, and
// keeps Node out of what runs in browsers.
import { cruise, format } from 'dependency-cruiser'
import config from '../config/dependency-cruiser.cjs'
import { portabilityProblems } from './lib/check-portable.mjs'
import { TAB_PROGRAMS } from './build/tab.mjs'

/** Imports against the main direction, which only a contrived interface could remove. */
const EXCEPTIONS = new Map([
  ['api → sdk', 'the route that starts a map is itself a client'],
  ['sdk → cluster', 'a job can start a temporary cluster, whose nodes are controlled through the client'],
  ['sdk → commands', 'the client has a map() method, and a map uses the client']
])

const { output: result } = await cruise(['src'], { ...config.options, ruleSet: config, validate: true })
const { output, exitCode } = await format(result, { outputType: 'err' })
console.log(output.trim())

/** @type {Map<string, string[]>} */
const imports = new Map()
for (const { source, dependencies } of result.modules)
  for (const { resolved } of dependencies) {
    const [from, to] = [source, resolved].map(path => /^src\/([^/]+)\//.exec(path)?.[1])
    if (from === undefined || to === undefined || from === to) continue
    const edge = `${from} → ${to}`
    imports.set(edge, [...(imports.get(edge) ?? []), `${source} imports ${resolved}`])
  }

const reversed = edge => edge.split(' → ').reverse().join(' → ')
const mutual = [...imports.keys()].filter(edge => imports.has(reversed(edge)))
const problems = [
  ...mutual
    .filter(edge => !EXCEPTIONS.has(edge) && !EXCEPTIONS.has(reversed(edge)))
    .map(edge => `${edge} has a reverse: ${imports.get(edge)[0]} (${imports.get(edge).length} in all)`),
  ...[...EXCEPTIONS.keys()].filter(edge => !mutual.includes(edge)).map(edge => `${edge} needs no exception any more`),
  ...(await portabilityProblems(Object.values(TAB_PROGRAMS)))
]
for (const problem of problems) console.error(problem)
const excepted = [...EXCEPTIONS.keys()].flatMap(edge => imports.get(edge) ?? [])
console.log(`${excepted.length} imports run against the main direction`)
process.exitCode = exitCode + problems.length === 0 ? 0 : 1
