// Bundles the client's type declarations, inlining those of packages that a release does not include.
import { execFileSync } from 'node:child_process'
import { cp, rm } from 'node:fs/promises'
import { isBuiltin } from 'node:module'
import { resolve } from 'node:path'
import { rolldown } from 'rolldown'
import { dts } from 'rolldown-plugin-dts'

const PARTS = 'node_modules/.cache/nightshift/types'
const COMPILE = ['node_modules/typescript-native/bin/tsc', '-p', 'config/tsconfig.build.json', '--outDir', PARTS]
/** The packages that exported types refer to. */
const INLINED =
  /^(@sinclair\/typebox|@libp2p\/interface$|@multiformats|multiformats|main-event|progress-events|protons-runtime|uint8arraylist)/

/** Flattened, multiformats' `Version extends API.Version` would refer to itself. */
const cidVersions = {
  name: 'cid-versions',
  transform: (code, id) => (id.includes('/multiformats/') ? code.replaceAll('API.Version', '(0 | 1)') : undefined)
}

/** The Node twin of a platform module. */
const twins = {
  name: 'twins',
  resolveId: id => (id.startsWith('#') ? resolve(PARTS, 'platform', `${id.slice(1)}.d.ts`) : undefined)
}

try {
  execFileSync(process.execPath, COMPILE, { stdio: 'inherit' })
  // the compiler does not copy declarations that it only reads
  await cp('src/protocol/generated', `${PARTS}/protocol/generated`, { recursive: true })
  const bundle = await rolldown({
    input: { index: resolve(PARTS, 'index.d.ts') },
    external: id => !/^(\.|\/|#|node_modules)/.test(id) && !INLINED.test(id),
    treeshake: { moduleSideEffects: false },
    plugins: [twins, cidVersions, dts({ dtsOnly: true, tsconfig: false })]
  })
  const { output } = await bundle.write({ dir: 'dist' })
  const missing = output[0].imports.filter(id => !isBuiltin(id))
  if (missing.length > 0) throw new Error(`index.d.ts imports ${missing.join(', ')}, which a release does not include`)
} finally {
  await rm(PARTS, { recursive: true, force: true })
}
