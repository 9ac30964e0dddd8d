/** Pure rules: they take everything they need as parameters. */
const RULES = ['market', 'verification', 'ledger', 'kernel']

/** Top to bottom. A directory imports only from its own layer and those below. */
const LAYERS = [
  ['cli', 'sdk', 'commands/client', 'api', 'cluster', 'embed', 'dashboard', 'tab', 'lab-page', 'index.ts'],
  ['node', 'commands/worker'],
  ['service', 'commands/service'],
  ['coordinator', 'worker', 'commands/scheduler'],
  RULES,
  ['network', 'runtime', 'storage', 'data', 'commands/runtime', 'commands/python-env', 'commands/shared'],
  ['protocol', 'fs'],
  ['util'],
  ['model'],
  ['platform']
]

const pathOf = names => `^src/(${names.join('|')})(/|$)`

const upward = LAYERS.slice(1).map((layer, i) => ({
  name: `no-import-upward-from-${layer[0]}`,
  severity: 'error',
  comment: `${layer.join(', ')} may not import from a layer above`,
  from: { path: pathOf(layer) },
  to: { path: pathOf(LAYERS.slice(0, i + 1).flat()) }
}))

/** @type {import('dependency-cruiser').IConfiguration} */
module.exports = {
  forbidden: [
    ...upward,
    {
      name: 'cli-is-a-frontend',
      severity: 'error',
      comment: 'cli/ only parses, prompts and prints: other code reaches the user through sdk/frontend.ts',
      from: { path: '^src/', pathNot: pathOf(['cli']) },
      to: { path: pathOf(['cli']) }
    },
    {
      name: 'rules-stay-pure',
      severity: 'error',
      comment: 'rules take what they need as parameters: they import the model, messages and each other, nothing else',
      from: { path: pathOf(RULES) },
      to: { path: '^src/', pathNot: pathOf(['platform', 'model', 'util', 'protocol', ...RULES]) }
    },
    {
      name: 'dashboard-runs-in-browsers',
      severity: 'error',
      comment: 'the dashboard imports the model, and only types from the rest',
      from: { path: '^src/dashboard/' },
      to: { path: '^src/', pathNot: '^src/(dashboard|model)/', dependencyTypesNot: ['type-only'] }
    },
    {
      name: 'lab-page-runs-in-browsers',
      severity: 'error',
      comment: 'the public page imports the model alone, and loads the worker only at the press',
      from: { path: '^src/lab-page/' },
      to: { pathNot: '^src/(lab-page|model)/' }
    },
    { name: 'no-cycles', severity: 'error', from: {}, to: { circular: true } },
    {
      name: 'no-orphans',
      severity: 'error',
      from: {
        orphan: true,
        pathNot: [
          '\\.d\\.ts$',
          '^src/cli/main\\.ts$',
          '^src/dashboard/main\\.tsx$',
          '^src/index\\.ts$',
          '^src/data/blocks/params-process\\.ts$',
          '^src/data/engines/process/main\\.ts$',
          '^src/runtime/runner/',
          '\\.browser\\.ts$',
          '^src/data/engines/programs/',
          '^src/runtime/hardware/speed-process\\.ts$'
        ]
      },
      to: {}
    }
  ],
  options: {
    tsConfig: { fileName: 'tsconfig.json' },
    tsPreCompilationDeps: true,
    enhancedResolveOptions: { exportsFields: ['exports'], conditionNames: ['import', 'node', 'default'] },
    doNotFollow: { path: 'node_modules' },
    exclude: { path: '^(dist|test)/' }
  }
}
