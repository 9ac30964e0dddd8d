// Runs before each test file. Files share a process, because loading the program again would take as long as the tests.
import { syncBuiltinESMExports } from 'node:module'
import { tmpdir } from 'node:os'
import * as fc from 'fast-check'
import { afterAll, beforeEach, vi } from 'vitest'
import { removeFolders } from './folder.ts'
import { FULL, TEST_SEED } from './full.ts'
import './wait-timeout.ts'

// Tests parse child process output, so it must not inherit the CI's forced colours.
delete process.env.FORCE_COLOR

// Node parses these certificates at every start, and only npm needs them.
if (process.env.NODE_EXTRA_CA_CERTS !== undefined && !FULL) {
  process.env.npm_config_cafile ??= process.env.NODE_EXTRA_CA_CERTS
  delete process.env.NODE_EXTRA_CA_CERTS
}

// The product sets this for its own S3 clients, and tests make others.
process.env.AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED = 'true'

// tests write their own apps, and have no terminal to approve them at
process.env.NIGHTSHIFT_TRUSTED_FOLDERS = tmpdir()

// a package that pip cannot find must not send a test to Pyodide's CDN
process.env.NIGHTSHIFT_PYODIDE_URL = 'file:///nonexistent/'

fc.configureGlobal({ seed: TEST_SEED })

// Commands and nodes set the umask of their process.
process.umask(0o022)
beforeEach(() => {
  const umask = process.umask(0o077)
  process.umask(umask)
  return () => void process.umask(umask)
})

const initial = { cwd: process.cwd(), exitCode: process.exitCode, env: { ...process.env } }
afterAll(async () => {
  vi.useRealTimers()
  vi.restoreAllMocks()
  syncBuiltinESMExports()
  vi.unstubAllGlobals()
  vi.unstubAllEnvs()
  for (const name of Object.keys(process.env)) if (!(name in initial.env)) delete process.env[name]
  Object.assign(process.env, initial.env)
  process.chdir(initial.cwd)
  process.exitCode = initial.exitCode
  await removeFolders()
})
