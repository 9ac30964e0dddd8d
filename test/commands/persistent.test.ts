import { existsSync } from 'node:fs'
import * as fc from 'fast-check'
import { expect, it, onTestFinished } from 'vitest'
import { resultOfFailure, needsCallerFailure } from '../../src/commands/scheduler/results.ts'
import { CommandScheduler } from '../../src/commands/scheduler/scheduler.ts'
import { SeqSet } from '../../src/commands/scheduler/seq-set.ts'
import { RunPermits } from '../../src/commands/worker/run-permits.ts'
import { jobDirectories } from '../../src/commands/shared/environment.ts'
import { MemoryPool } from '../../src/commands/runtime/memory.ts'
import { ProcessFrameParser, Replies } from '../../src/commands/runtime/persistent/frames.ts'
import { PersistentSlot } from '../../src/commands/runtime/persistent/persistent-slot.ts'
import { ResultContent } from '../../src/commands/runtime/result-content.ts'
import type { ViewKind } from '../../src/commands/runtime/slot-view.ts'
import { GpuPool } from '../../src/runtime/gpus/pool.ts'
import { folder } from '../support/folder.ts'
import { gpuAccess } from '../support/gpus.ts'
import { text } from './cluster.ts'
import { PERL_RUNNER, replyTexts } from './perl-runner.ts'

const SPEC = { name: 'test', cwd: '/', env: { PATH: '/usr/bin:/bin' }, persistent: PERL_RUNNER }
const OFFER = { name: 'desktop', slots: 1, memoryMiB: 512, isSuspended: false }
const { signal } = new AbortController()

it('remembers sequence numbers as a Set does', async () => {
  const property = fc.property(fc.array(fc.nat(8), { maxLength: 30, size: 'max' }), seqs => {
    const [set, oracle] = [new SeqSet(), new Set<number>()]
    for (const seq of seqs) {
      expect(set.has(seq)).toBe(oracle.has(seq))
      set.add(seq)
      expect(set.size).toBe(oracle.add(seq).size)
    }
  })
  await fc.assert(property)
})

it('keeps exactly the complete replies, however the stream is split or cut off', async () => {
  const property = fc.property(
    fc.array(fc.string()),
    fc.integer({ min: 1, max: 30 }),
    fc.nat(80),
    (texts, step, end) => {
      const frames = texts.map(reply => `R\0\0\0\0\0\0\0${String.fromCharCode(reply.length)}${reply}`)
      const stream = Buffer.from(frames.join('').slice(0, end))
      const replies = new Replies(new ResultContent('/unused'))
      const parser = new ProcessFrameParser({
        onReply: (...part) => replies.write(...part),
        onControl: type => expect.fail(type)
      })
      for (let at = 0; at < stream.length; at += step) parser.push(stream.subarray(at, at + step))
      const whole = frames.filter((_, i) => frames.slice(0, i + 1).join('').length <= end)
      expect([replies.count, text(replies.complete())]).toEqual([whole.length, whole.join('')])
    }
  )
  await fc.assert(property)
})

it.each([true, false])("waits a while for a worker on the caller's machine (it comes: %s)", comes => {
  const scheduler = new CommandScheduler(SPEC)
  const remote = scheduler.join('remote', OFFER, 0)
  scheduler.adoption.ready(remote, 0, { isLocal: false })
  scheduler.submit([{ seq: 1, argv: [] }])
  scheduler.plan(0, true)
  scheduler.result(remote, resultOfFailure(1, 'desktop', needsCallerFailure('wrote'), 0), 1)
  expect(scheduler.plan(10_000, true)).toEqual([])
  if (comes) scheduler.adoption.ready(scheduler.join('local', OFFER, 0), 0, { isLocal: true })
  expect(scheduler.plan(20_000, true).at(-1)).toMatchObject(
    comes ? { machine: { peer: 'local' }, message: { type: 'run' } } : { kind: 'deliver' }
  )
})

async function openSlot(viewKind: ViewKind) {
  const [spec, dir] = [{ ...SPEC, cwd: await folder() }, await folder()]
  const layout = {
    ...jobDirectories(spec, spec.env, [dir]),
    imported: [],
    snapshot: undefined,
    network: true,
    seesCommits: false,
    niceness: 0
  }
  const gpus = new GpuPool([{ model: 'T4', vramMiB: 0, access: gpuAccess(3) }], await folder())
  const slot = new PersistentSlot(
    { spec, env: spec.env, layout, dir, viewKind, notify: message => expect.fail(message) },
    gpus
  )
  onTestFinished(async () => await slot.close())
  const call = async (line: string) => {
    const content = new ResultContent(dir)
    const outcome = await slot.run(
      {
        argv: [],
        env: {},
        stdin: undefined,
        inputs: { paths: [], entries: [] },
        content,
        signal,
        gate: { isOpen: true, onChange: () => () => undefined },
        memory: { reservedMiB: 512, isLimit: false, usedMiB: 0 },
        pool: new MemoryPool(() => 512),
        permits: new RunPermits(1, undefined),
        onOutput: () => undefined
      },
      { data: btoa(line), valuePath: () => undefined, replies: new Replies(content) }
    )
    if (typeof outcome === 'string') return [outcome]
    const { replies, changes } = outcome
    return [...replyTexts(Buffer.from(text(replies))), ...changes.map(({ path }) => path)]
  }
  return { slot, gpus, call }
}

it.each(['copy', 'unsandboxed-copy'] as const)('stays warm in the view "%s" until a call writes', async kind => {
  const { call } = await openSlot(kind)
  expect(await call('++$n')).toEqual(['1'])
  expect(await call('append("new", 1); ++$n')).toEqual(['2', 'new'])
  expect(await call('slurp("new")')).toEqual(['none'])
})

it('ends an idle process when the owner wants its GPU back', async () => {
  const { slot, gpus, call } = await openSlot('in-place')
  slot.adoptGpus((await gpus.acquire(0.5, signal))!)
  const [pid] = await call('$$')
  gpus.isLent = () => false
  await expect.poll(() => existsSync(`/proc/${pid}`), { timeout: 30_000 }).toBe(false)
})

it('keeps its GPU between requests, and ends the idle process before another task gets it', async () => {
  const { slot, gpus, call } = await openSlot('in-place')
  slot.adoptGpus((await gpus.acquire(1, signal))!)
  const [pid] = await call('$$')
  expect(await call('"$$ $ENV{CUDA_VISIBLE_DEVICES}"')).toEqual([`${pid} 3`])
  const lease = await gpus.acquire(1, signal)
  lease?.release()
  expect(() => process.kill(Number(pid), 0)).toThrow('ESRCH')
})
