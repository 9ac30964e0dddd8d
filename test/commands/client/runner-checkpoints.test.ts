import { spawn } from 'node:child_process'
import { createWriteStream, existsSync } from 'node:fs'
import { mkdir, readFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { describe, expect, it, vi } from 'vitest'
import { batchIntoChunks, mapApp, type RunSettings } from '../../../src/commands/client/isolated/chunks.ts'
import type { Manifest } from '../../../src/model/block.ts'
import { endOf } from '../../support/command.ts'
import { folder } from '../../support/folder.ts'

/** Prepares the runner for one command, as a worker does, without the sandbox. */
async function prepare(script: string, settings: Partial<RunSettings> = {}) {
  const dir = await folder({ 'task/data.bin': '', 'results/.keep': '', 'state/.keep': '' })
  const command = { seq: 1, words: ['sh', '-c', script], files: [], checkpointPatterns: ['*.ckpt'] }
  const manifest = { name: 'x', entrypoint: 'main.sh', platform_config: { checkpoint: true } } as Manifest
  const all = { token: 'END', tries: 1, clock: true, env: { WAITING: `${dir}/waiting` }, ...settings }
  const app = await mapApp(
    manifest,
    batchIntoChunks([command], () => 1),
    [],
    all
  )
  for (const file of app.block.files) {
    await mkdir(dirname(join(dir, 'app', file.path)), { recursive: true })
    await pipeline(app.open(file), createWriteStream(join(dir, 'app', file.path)))
  }
  const dirs = { TASK_DIR: `${dir}/task`, TASK_RESULTS_DIR: `${dir}/results`, CHECKPOINT_DIR: `${dir}/state` }
  const env = { PATH: process.env['PATH'], CHUNK_NUMBER: '0', ...dirs }
  const start = (more = {}) =>
    spawn('/bin/sh', ['main.sh'], { cwd: join(dir, 'app'), env: { ...env, ...more }, detached: true })
  return {
    start,
    run: async () => (await endOf(start())).code,
    /** Sends SIGTERM to all processes once the command has created `$WAITING`. */
    interrupt: async (): Promise<void> => {
      const child = start()
      const ended = endOf(child)
      await vi.waitUntil(() => existsSync(`${dir}/waiting`))
      process.kill(-Number(child.pid), 'SIGTERM')
      await ended
    },
    result: async (path: string) => await readFile(join(dir, 'results/0', path), 'utf8')
  }
}

/** Only its first run waits to be interrupted. */
const WAIT = '[ -e $WAITING ] || { touch $WAITING; while :; do sleep 0.1; done; }'

it('names a program that it needs and the image lacks', async () => {
  const { start } = await prepare('true')
  expect(await endOf(start({ PATH: '/nonexistent' }))).toMatchObject({
    code: 127,
    stderr: expect.stringContaining('program mkdir') as string
  })
})

describe('an isolated command with checkpoints', () => {
  it.each([undefined, 60])('resumes from what it saves on SIGTERM (timeout: %s)', async timeoutS => {
    const runner = await prepare(`trap 'sleep 0.3; echo saved > a.ckpt; exit 1' TERM; ${WAIT}; cp a.ckpt out`, {
      timeoutS
    })
    await runner.interrupt()
    expect([await runner.run(), await runner.result('out')]).toEqual([0, 'saved\n'])
  })

  it.each([
    ['has saved no checkpoint', `echo line >> out; ${WAIT}`, true],
    ['has printed, and is compared', `echo line >> out; touch a.ckpt; echo progress; ${WAIT}`, false],
    ['fails on its checkpoint', `[ ! -e a.ckpt ] || exit 9; echo line >> out; touch a.ckpt; ${WAIT}`, true]
  ])('begins again if it %s', async (_, script, clock) => {
    const runner = await prepare(script, { clock })
    await runner.interrupt()
    expect([await runner.run(), await runner.result('out')]).toEqual([0, 'line\n'])
    expect(await runner.result('.nightshift/ends')).toMatch(/^1 0 1 \S+ \S+\n$/)
  })

  it('keeps its output across the restarts that it asks for, also if it is compared', async () => {
    const runner = await prepare('echo step | tee -a a.ckpt; [ $(wc -l < a.ckpt) = 3 ] || exit 85', { clock: false })
    expect([await runner.run(), await runner.run(), await runner.run()]).toEqual([85, 85, 0])
    expect(await runner.result('.nightshift/out')).toBe('step\nstep\nstep\n\nEND\n')
  })

  it('fails if it keeps asking for restarts without saving anything', async () => {
    const runner = await prepare('exit 85')
    for (let i = 0; i < 10; i++) expect(await runner.run()).toBe(85)
    expect([await runner.run(), await runner.result('.nightshift/ends')]).toEqual([0, expect.stringMatching(/^1 85 /)])
  })
})
