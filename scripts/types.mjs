// Bundles the client's type declarations, inlining those of packages that a release does not include.
import { execFileSync } from 'node:child_process'
import { rm } from 'node:fs/promises'
import { rollup } from 'rollup'
import { dts } from 'rollup-plugin-dts'

const PARTS = 'node_modules/.cache/nightshift/types'
const COMPILE = ['node_modules/typescript-native/bin/tsc', '-p', 'config/tsconfig.build.json', '--outDir', PARTS]

try {
  execFileSync(process.execPath, COMPILE, { stdio: 'inherit' })
  const bundle = await rollup({
    input: `${PARTS}/index.d.ts`,
    external: id => !/^(\.|\/|node_modules|@sinclair\/typebox)/.test(id),
    treeshake: { moduleSideEffects: false },
    plugins: [dts({ respectExternal: true })]
  })
  await bundle.write({ file: 'dist/index.d.ts' })
} finally {
  await rm(PARTS, { recursive: true, force: true })
}
