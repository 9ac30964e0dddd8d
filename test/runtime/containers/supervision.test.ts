import { spawn } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { PassThrough } from 'node:stream'
import { setTimeout as delay } from 'node:timers/promises'
import type Docker from 'dockerode'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { runContainer } from '../../../src/runtime/containers/container.ts'
import type { EngineInfo } from '../../../src/runtime/containers/engine.ts'
import type { UsageReader } from '../../../src/runtime/containers/usage.ts'
import { LogCapture } from '../../../src/runtime/log-capture.ts'

/** A fake container with Docker's latency and state checks. */
class SlowContainer {
  readonly id = 'c0ffee'
  readonly asked: string[] = []
  isPaused = false
  isStarted = false
  /** Resolves when a pause or unpause takes effect. */
  latency = async (): Promise<void> => await delay(30)
  #exit: (code: number) => void = () => undefined
  readonly #exited = new Promise<number>(resolve => {
    this.#exit = resolve
  })
  readonly #output = new PassThrough()

  attach = (): Promise<PassThrough> => Promise.resolve(this.#output)
  start = async (): Promise<void> => {
    await delay(5)
    this.isStarted = true
  }
  wait = async (): Promise<{ StatusCode: number }> => ({ StatusCode: await this.#exited })
  inspect = () => Promise.resolve({ State: { OOMKilled: false, Pid: 1 } })
  update = ({ NanoCpus }: { NanoCpus: number }): Promise<void> => {
    this.asked.push(`${NanoCpus / 1e9} cores`)
    return Promise.resolve()
  }
  pause = async (): Promise<void> => {
    await this.#turn('pause', true)
  }
  unpause = async (): Promise<void> => {
    await this.#turn('unpause', false)
  }

  /** Has no effect on a frozen or unstarted container. */
  kill = (): Promise<void> => {
    this.asked.push('kill')
    if (this.isStarted && !this.isPaused) this.exits(137)
    return Promise.resolve()
  }

  exits(code: number): void {
    this.#output.end()
    this.#exit(code)
  }

  async #turn(what: string, to: boolean): Promise<void> {
    this.asked.push(what)
    await this.latency()
    if (this.isPaused === to) throw Object.assign(new Error(`cannot ${what}: it is so already`), { statusCode: 409 })
    this.isPaused = to
  }
}

function run(container: SlowContainer, cores = () => 1, engine: Partial<EngineInfo> = {}, scan?: Promise<undefined>) {
  const listeners = new Set<() => void>()
  const gate = {
    isOpen: true,
    onChange: (listener: () => void) => {
      listeners.add(listener)
      return () => {
        listeners.delete(listener)
      }
    }
  }
  const ending = new AbortController()
  const ended = runContainer(container as unknown as Docker.Container, {
    limits: { wallMs: 60_000, memoryMiB: 64, outputBytes: 2 ** 40, outputFiles: 1, logBytes: 10 },
    area: { path: tmpdir(), endsWithTask: false, fullness: async () => await scan },
    usage: {
      read: () => Promise.resolve(undefined),
      ranOutOfMemory: () => Promise.resolve(false)
    } as unknown as UsageReader,
    sockets: { around: async (_id, _bytes, start) => await start() },
    used: { cpuMs: 0 },
    logs: new LogCapture(10, undefined),
    signal: ending.signal,
    gate,
    cores,
    madeCores: cores(),
    engine: { name: 'docker', rootless: false, limitsMemory: true, ...engine }
  })
  const turn = (isOpen: boolean): void => {
    gate.isOpen = isOpen
    for (const listener of listeners) listener()
  }
  return { ended, turn, ending }
}

/** Polls every millisecond, as the states are short-lived. */
async function until(holds: () => boolean): Promise<void> {
  await vi.waitFor(() => expect(holds()).toBe(true), { interval: 1 })
}

describe('a supervised container', () => {
  it('converges on the final gate state after rapid toggling', async () => {
    const container = new SlowContainer()
    const { ended, turn } = run(container)
    await until(() => container.isStarted)
    turn(false)
    await until(() => container.asked.length === 1)
    turn(true)
    turn(false)
    await until(() => container.isPaused)
    turn(true)
    await until(() => !container.isPaused)
    container.exits(0)
    expect((await ended).stopped).toBeUndefined()
    expect(container.asked).toEqual(['pause', 'unpause'])
  })

  it.each([
    ['just being frozen', false, ['pause', 'kill']],
    ['frozen', true, ['pause', 'kill', 'unpause', 'kill']]
  ])('is killed even when %s', async (_, isFrozen, asked) => {
    const container = new SlowContainer()
    if (!isFrozen) container.latency = async () => await new Promise<void>(() => undefined)
    const { ended, turn, ending } = run(container)
    await until(() => container.isStarted)
    turn(false)
    await until(() => container.asked.length === 1 && container.isPaused === isFrozen)
    ending.abort()
    expect((await ended).stopped).toMatchObject({ code: 'CANCELLED' })
    expect(container.asked).toEqual(asked)
  })

  it.each([
    ['keeps its result if it has just exited', true, undefined],
    ['is killed if it keeps running', false, 'CANCELLED']
  ])('that cannot be paused %s', async (_, hasEnded, code) => {
    const container = new SlowContainer()
    vi.spyOn(container, 'pause').mockImplementation(() => {
      // The engine reports the exit slightly later.
      if (hasEnded) setImmediate(() => container.exits(0))
      return Promise.reject(Object.assign(new Error('cannot pause'), { statusCode: 500 }))
    })
    vi.spyOn(container, 'kill').mockImplementation(() => Promise.resolve(hasEnded ? undefined : container.exits(137)))
    const { ended, turn } = run(container)
    await until(() => container.isStarted)
    turn(false)
    expect((await ended).stopped?.code).toBe(code)
  })

  it('follows changes to the CPU quota', async () => {
    const container = new SlowContainer()
    let lent = 2
    const { ended } = run(container, () => lent)
    await until(() => container.isStarted)
    lent = 0.5
    await vi.waitFor(() => expect(container.asked).toEqual(['0.5 cores']))
    container.exits(0)
    await ended
  })

  it('follows the CPU quota while a directory scan is blocked', async () => {
    const container = new SlowContainer()
    const scan = Promise.withResolvers<undefined>()
    onTestFinished(() => scan.resolve(undefined))
    let lent = 2
    const { ended } = run(container, () => lent, {}, scan.promise)
    await until(() => container.isStarted)
    for (const cores of [1, 0.5]) {
      lent = cores
      await vi.waitFor(() => expect(container.asked).toContain(`${cores} cores`))
    }
    container.exits(0)
    await ended
  })

  it('is killed if its CPU quota cannot be lowered, unless the excess is small', async () => {
    const container = new SlowContainer()
    const update = vi.spyOn(container, 'update').mockRejectedValue(new Error('not implemented'))
    let lent = 2
    const { ended } = run(container, () => lent)
    await until(() => container.isStarted)
    for (const cores of [4, 1.8, 1.5]) {
      lent = cores
      await vi.waitFor(() => expect(update).toHaveBeenCalledWith({ NanoCpus: cores * 1e9 }))
    }
    expect((await ended).stopped).toMatchObject({ code: 'CANCELLED' })
  })

  it('is killed even while starting', async () => {
    const { ended, ending } = run(new SlowContainer())
    await delay(1)
    ending.abort()
    expect((await ended).stopped).toMatchObject({ code: 'CANCELLED' })
  })
})

describe.runIf(process.platform === 'linux')('a container whose engine may drop the core dump limit', () => {
  const limitsOf = (pid = process.pid) =>
    /^Max core file size +(\w+) +(\w+)/m.exec(readFileSync(`/proc/${pid}/limits`, 'utf8'))?.slice(1)

  // A container's mounts contain its ID. The ID "/proc" therefore matches any process.
  it.each([
    ['has it before it starts', '/proc', () => ['1', '1']],
    ['ignores a host process with the same PID', 'c0ffee'.repeat(10), limitsOf]
  ])('%s', async (_, id, expected) => {
    const first = spawn('cat')
    onTestFinished(() => void first.kill('SIGKILL'))
    let atStart: unknown
    const container: SlowContainer = Object.assign(new SlowContainer(), {
      id,
      inspect: () => Promise.resolve({ State: { OOMKilled: false, Pid: first.pid } }),
      start: () => {
        atStart = limitsOf(first.pid)
        container.exits(0)
        return Promise.resolve()
      }
    })
    await run(container, undefined, { name: 'podman', rootless: true }).ended
    expect(atStart).toEqual(expected())
  })
})
