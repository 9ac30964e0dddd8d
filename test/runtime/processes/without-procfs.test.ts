import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { isAlive, processMark } from '../../../src/runtime/processes.ts'
import { ProcessTree } from '../../../src/runtime/programs/process-tree.ts'
import { parsePsLine } from '../../../src/runtime/programs/ps.ts'

// As on macOS, this process finds no /proc, while ps works.
beforeEach(() => {
  const hideProc = (api: object, name: string): void => {
    const functions = api as Record<string, (...args: unknown[]) => unknown>
    const real = functions[name]
    vi.spyOn(functions, name).mockImplementation((path, ...rest) =>
      real?.(typeof path === 'string' ? path.replace(/^\/proc\b/, '/nonexistent') : path, ...rest)
    )
  }
  for (const name of ['existsSync', 'readFileSync']) hideProc(fs, name)
  for (const name of ['readFile', 'readdir']) hideProc(fs.promises, name)
  syncBuiltinESMExports()
})
afterEach(() => {
  vi.restoreAllMocks()
  syncBuiltinESMExports()
})

it('tells a running node from a dead one', async () => {
  expect(processMark()).toBeUndefined()
  const node = spawn('sleep', ['60'])
  expect(isAlive(`${node.pid}-0`)).toBe(true)
  node.kill()
  await once(node, 'exit')
  expect(isAlive(`${node.pid}-0`)).toBe(false)
})

it('measures, pauses and resumes a grandchild', async () => {
  const shell = spawn('sh', ['-c', `sh -c 'sleep 60 & echo $!; wait' & wait`], { detached: true })
  onTestFinished(() => void process.kill(-Number(shell.pid), 'SIGKILL'))
  const grandchild = String(await once(shell.stdout, 'data')).trim()
  const state = (): string => execFileSync('ps', ['-o', 'state=', '-p', grandchild], { encoding: 'utf8' }).trim()
  const tree = new ProcessTree(Number(shell.pid))
  const { processes, peakBytes } = await tree.measure()
  expect(processes).toBe(3)
  expect(peakBytes).toBeGreaterThan(100_000)
  await tree.stop()
  await expect.poll(state).toBe('T')
  tree.resume()
  await expect.poll(state).toBe('S')
})

it('reads both formats of CPU time', () => {
  expect(parsePsLine('  412     1  2048  61:02.50')).toEqual({ pid: 412, parent: 1, bytes: 2 ** 21, cpuMs: 3_662_500 })
  expect(parsePsLine('7 1 0 1-00:00:01').cpuMs).toBe(86_401_000)
})
