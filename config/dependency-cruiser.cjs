// The floors of the house, top to bottom; a layer may import only from floors below it.
const FLOORS = [
  ['cli', 'sdk', 'api', 'cluster', 'compat', 'dashboard', 'index.ts'],
  ['node'],
  ['service'],
  ['coordinator', 'worker'],
  ['market', 'verification', 'ledger', 'kernel'],
  ['network', 'execution', 'images', 'storage', 'engines', 'sources', 'hardware', 'blocks'],
  ['protocol', 'fs'],
  ['util'],
  ['model']
]

const pathOf = names => `^src/(${names.join('|')})(/|$)`

const upward = FLOORS.slice(1).map((floor, i) => ({
  name: `no-import-upward-from-${floor[0]}`,
  severity: 'error',
  comment: `${floor.join(', ')} may not import from a floor above`,
  from: { path: pathOf(floor) },
  to: { path: pathOf(FLOORS.slice(0, i + 1).flat()) }
}))

/** @type {import('dependency-cruiser').IConfiguration} */
module.exports = {
  forbidden: [
    ...upward,
    {
      name: 'rules-stay-pure',
      severity: 'error',
      comment: 'rules take what they need as parameters: they import the model, messages and each other, nothing else',
      from: { path: pathOf(['market', 'verification', 'ledger', 'kernel']) },
      to: {
        path: '^src/',
        pathNot: pathOf(['model', 'util', 'protocol', 'market', 'verification', 'ledger', 'kernel'])
      }
    },
    {
      name: 'page-runs-in-browsers',
      severity: 'error',
      comment: 'of the program the page takes types only, and words of the model',
      from: { path: '^src/dashboard/' },
      to: { path: '^src/', pathNot: '^src/(dashboard|model)/', dependencyTypesNot: ['type-only'] }
    },
    {
      name: 'no-circles',
      severity: 'error',
      from: {},
      to: { circular: true, viaOnly: { dependencyTypesNot: ['type-only'] } }
    },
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
          '^src/blocks/params-process\\.ts$',
          '^src/engines/process/main\\.ts$',
          '^src/execution/runner/',
          '^src/engines/programs/',
          '^src/hardware/speed-process\\.ts$',
          '^src/network/polyfill\\.ts$'
        ]
      },
      to: {}
    }
  ],
  options: {
    tsConfig: { fileName: 'tsconfig.json' },
    tsPreCompilationDeps: true,
    doNotFollow: { path: 'node_modules' },
    exclude: { path: '^(dist|test)/' }
  }
}
