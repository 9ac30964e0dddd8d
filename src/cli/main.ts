#!/usr/bin/env node
import { fstatSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { userInfo } from 'node:os'
import '../network/libp2p/polyfill.ts'
import { builtProgram } from '../util/program-files.ts'
import { CachedLoader } from './code-cache.ts'

// the reader may close the pipe early, as in "nightshift job list | head"
process.stdout.on('error', (error: NodeJS.ErrnoException) => {
  if (error.code !== 'EPIPE') throw error
  process.exit()
})

// Node does not notice when a full disk takes only a part of a write, and the result would seem whole
if (fstatSync(1).isFile())
  process.stdout._write = (data: Uint8Array, _, done) => {
    try {
      writeFileSync(1, data)
    } catch (error) {
      return done(error as Error)
    }
    done()
  }

// it would name the current folder, which may be a stranger's, for the settings and the cache
if (process.env['HOME'] === '')
  try {
    process.env['HOME'] = userInfo().homedir || '/'
  } catch {
    // in a container a user may have no entry
    process.env['HOME'] = '/'
  }

function load(file: string): unknown {
  if (process.env['NIGHTSHIFT_DEBUG'] === undefined) return new CachedLoader(builtProgram('.')).load(file)
  // stack traces then name lines of the source, which needs Node's own loader
  process.setSourceMapsEnabled(true)
  return createRequire(import.meta.url)(file)
}

const { runCommand } = load(builtProgram('cli/program.cjs')) as typeof import('./program.ts')
process.exitCode = await runCommand(process.argv)
