import { expect, it, onTestFinished } from 'vitest'
import type { OwnerRules } from '../../../src/model/owner-rules.ts'
import type { TaskIo } from '../../../src/model/task.ts'
import { GIB, MIB } from '../../../src/model/units.ts'
import { DirectoryImageStore } from '../../../src/runtime/containers/directory-image-store.ts'
import { NO_CONTAINERS, withinDisk } from '../../../src/runtime/containers/owner-settings.ts'
import { TaskImages } from '../../../src/runtime/containers/task-images.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { makeImage, tar } from '../../containers/support/image.ts'
import { until } from '../../support/command.ts'
import { scratch } from '../support/tasks.ts'

const { image, imagePart } = makeImage([await tar([{ name: 'zeros', content: '\0'.repeat(4 * MIB) }])])

async function openImages(owner: { diskGib: number }): Promise<TaskImages> {
  const dir = scratch()
  const { rules } = withinDisk(NO_CONTAINERS, () => owner as OwnerRules)
  const store = await DirectoryImageStore.open(dir)
  const images = await TaskImages.open({ store, rules, names: undefined, dir, log: () => undefined })
  onTestFinished(() => images.close())
  return images
}

it('evicts an idle image when the disk limit is lowered', async () => {
  const owner = { diskGib: 1 }
  const images = await openImages(owner)
  await images.acquire(image, imagePart, deadline(60_000))
  images.release(image)
  expect(images.bytes).toBeGreaterThanOrEqual(4 * MIB)
  owner.diskGib = (3 * MIB) / GIB
  await until(() => Promise.resolve(images.bytes === 0))
})

it('downloads an image that unpacks beyond the limit once, and again when the limit is raised', async () => {
  const owner = { diskGib: (3 * MIB) / GIB }
  const images = await openImages(owner)
  let downloads = 0
  const source: TaskIo['imagePart'] = async part => {
    if (part.sha256 !== image.config.sha256) downloads++
    return await imagePart(part)
  }
  const refusal = { failure: { code: 'IMAGE_REFUSED' } }
  await expect(images.acquire(image, source, deadline(60_000))).rejects.toMatchObject(refusal)
  await expect(images.acquire(image, source, deadline(60_000))).rejects.toMatchObject(refusal)
  expect(downloads).toBe(1)
  owner.diskGib = 1
  await expect(images.acquire(image, source, deadline(60_000))).resolves.toBeDefined()
})
