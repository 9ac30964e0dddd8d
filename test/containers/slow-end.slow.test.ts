import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import Docker from 'dockerode'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { HAS_ENGINE, openRig, type Rig, CONTAINER_SKIP_REASON } from './support/engine.ts'
import { busyboxLayer, makeImage } from './support/image.ts'

const refusal = Object.assign(new Error('tried to kill container, but did not receive an exit event'), {
  statusCode: 500
})

async function removeLeftovers(rig: Rig): Promise<void> {
  const { api } = await rig.engine()
  for (const { Id } of await api.listContainers({ all: true, filters: { label: ['nightshift.task'] } }))
    await api.getContainer(Id).remove({ force: true })
}

/** Runs a task whose container cannot be removed until `end` is called. */
async function lingering() {
  const rig = await openRig({ slots: 1 })
  const image = makeImage([await busyboxLayer()])
  // the first task on an image creates and removes a container of its own to list /app
  await rig.run(image, 'true')
  const ended = Promise.withResolvers<void>()
  vi.spyOn(Docker.Container.prototype, 'remove').mockRejectedValueOnce(refusal)
  const wait = vi
    .spyOn(Docker.Container.prototype, 'wait')
    .mockRejectedValueOnce(refusal)
    .mockImplementation(async () => await ended.promise)
  const end = (error?: Error): void => {
    wait.mockRestore()
    if (error === undefined) ended.resolve()
    else ended.reject(error)
  }
  onTestFinished(async () => {
    end()
    vi.restoreAllMocks()
    await rig.close()
  })
  const ran = rig.run(image, 'echo result > /results/file')
  await vi.waitFor(() => expect(wait).toHaveBeenCalledTimes(2))
  return { rig, image, ran, end }
}

describe.runIf(CONTAINER_SKIP_REASON === undefined && HAS_ENGINE)(
  'a container that outlasts the kill timeout of its engine',
  () => {
    it('keeps its slot until it and its directories are removed', async () => {
      const { rig, image, ran, end } = await lingering()
      const start = vi.spyOn(Docker.Container.prototype, 'start')
      const next = rig.run(image, 'true')
      await vi.waitFor(async () => expect(await rig.left()).toBe(2), 60_000)
      expect(start).not.toHaveBeenCalled()
      end()
      await ran
      expect((await next).outcome.ok).toBe(true)
      expect(await rig.left()).toBe(0)
      expect(readdirSync(join(rig.scratchDir, 'results'))).toEqual([])
    })

    it('has its directories removed if the engine returns 404', async () => {
      const { rig, ran, end } = await lingering()
      end(Object.assign(new Error('no such container'), { statusCode: 404 }))
      await ran
      expect(readdirSync(join(rig.scratchDir, 'results'))).toEqual([])
    })

    it('gives no results while it may still change them', async () => {
      const rig = await openRig({ slots: 1 })
      onTestFinished(async () => {
        vi.restoreAllMocks()
        await removeLeftovers(rig)
        await rig.close()
      })
      const image = makeImage([await busyboxLayer()])
      await rig.run(image, 'true')
      vi.spyOn(Docker.Container.prototype, 'remove').mockRejectedValue(refusal)
      const { outcome } = await rig.run(image, 'echo result > /results/file')
      expect(outcome).toMatchObject({ ok: false, failureClass: 'node' })
    })

    it('does not keep its node from stopping', async () => {
      const { rig } = await lingering()
      await rig.executor.close()
      expect(rig.notes.join()).toContain('could not be removed yet')
      await removeLeftovers(rig)
    })
  }
)
