import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { CONTAINERS_NOT_OPTED_IN } from '../../../src/runtime/containers/exposure.ts'
import { folder } from '../../support/folder.ts'

const MAIN = fileURLToPath(new URL('../../../dist/cli/main.js', import.meta.url))

/** Starts a worker on a PTY, answers yes to any prompt, and prints its output through the banner. */
const AT_TERMINAL = `
import os, pty, signal, sys
pid, terminal = pty.fork()
if pid == 0: os.execv(sys.argv[1], sys.argv[1:])
said = b''
while b'containers-of-others' not in said.partition(b'isolated by')[2] and b'to allow them' not in said:
    said += os.read(terminal, 4096)
    if said.endswith(b'[y/N] '): os.write(terminal, b'y\\n')
os.kill(pid, signal.SIGTERM)
os.waitpid(pid, 0)
print(said.decode())`

it('a worker prompts once for third-party containers, and a flag revokes consent', async () => {
  const worker = [MAIN, 'worker', '--data', await folder(), '--engine', 'none', '--log-level', 'silent']
  const offline = ['--no-mdns', '--no-dht', '--listen', '/ip4/127.0.0.1/tcp/0']
  const start = async (...flags: string[]) => {
    const args = ['-c', AT_TERMINAL, process.execPath, ...worker, ...offline, ...flags]
    const { stdout } = await promisify(execFile)('/usr/bin/python3', args)
    return { asks: stdout.includes('[y/N]'), lacksConsent: stdout.includes(CONTAINERS_NOT_OPTED_IN.text) }
  }
  expect(await start()).toEqual({ asks: true, lacksConsent: false })
  expect(await start()).toEqual({ asks: false, lacksConsent: false })
  expect(await start('--no-containers-of-others')).toEqual({ asks: false, lacksConsent: true })
  expect(await start()).toEqual({ asks: false, lacksConsent: true })
})
