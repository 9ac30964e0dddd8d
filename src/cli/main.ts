#!/usr/bin/env node
import { closeSync, fstatSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { userInfo } from 'node:os'
import { isatty } from 'node:tty'
import { nodeVersionError } from '../util/node-version.ts'
import { builtProgram } from '../util/program-files.ts'
import { CachedLoader } from './code-cache.ts'

const tooOld = nodeVersionError()
if (tooOld !== undefined) {
  console.error(`error ${tooOld.code}: ${tooOld.message}\n  what to do: ${tooOld.remedy}`)
  process.exit(1)
}

// the reader may close the pipe early, as in "nightshift job list | head"
process.stdout.on('error', (error: NodeJS.ErrnoException) => {
  if (error.code === 'EPIPE') process.exit()
  console.error(`error NS_E_OUTPUT_UNWRITABLE: cannot write to standard output: ${error.message}`)
  console.error('  what to do: redirect it to a place with free space')
  process.exit(1)
})

// Node ignores short writes on a full disk, which would silently truncate the output.
if (fstatSync(1).isFile())
  process.stdout._write = (data: Uint8Array, _, done) => {
    try {
      writeFileSync(1, data)
    } catch (error) {
      return done(error as Error)
    }
    done()
  }

// A write beyond "ulimit -f" must fail with EFBIG. Without a listener, the package signal-exit makes its signal fatal.
process.on('SIGXFSZ', () => undefined)

// At exit Node restores the settings of its terminal, and aborts if that has hung up. It skips closed descriptors.
const terminals = [0, 1, 2].filter(fd => isatty(fd))
process.once('exit', () => {
  for (const fd of terminals) if (!isatty(fd)) closeSync(fd)
})

// An empty HOME would resolve config and cache to the working directory, which may be untrusted.
if (process.env['HOME'] === '')
  try {
    process.env['HOME'] = userInfo().homedir || '/'
  } catch {
    // A container user may have no passwd entry.
    process.env['HOME'] = '/'
  }

function load(file: string): unknown {
  if (process.env['NIGHTSHIFT_DEBUG'] === undefined) return new CachedLoader(builtProgram('.')).load(file)
  // Source-mapped stack traces need Node's own loader.
  process.setSourceMapsEnabled(true)
  return createRequire(import.meta.url)(file)
}

const { runCommand } = load(builtProgram('cli/program.cjs')) as typeof import('./program.ts')
process.exitCode = await runCommand(process.argv)
