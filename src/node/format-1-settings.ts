import { join } from 'node:path'
import { replaceFile } from '../fs/replace-file.ts'
import { ownText } from '../fs/read-file.ts'

/** Format 1 accepted any positive quota. */
const MIN_DISK_GIB = 0.1

/** Rewrites owner settings whose meaning has changed: `price.minimum` and `maximum` were per chunk, not per hour. */
export async function upgradeOwnerSettings(dataDir: string): Promise<void> {
  const file = join(dataDir, 'owner.json')
  const text = (await ownText(file).catch(() => undefined)) ?? '{}'
  const upgraded = upgrade(text)
  if (upgraded === undefined) return
  await replaceFile(`${file}.backup-format-1`, text)
  await replaceFile(file, `${JSON.stringify(upgraded, undefined, 2)}\n`)
}

/** Undefined when nothing changes, or when the file is invalid, which the worker reports. */
function upgrade(text: string): object | undefined {
  try {
    const settings = JSON.parse(text) as { price?: Record<string, unknown>; diskGib?: number }
    const before = JSON.stringify(settings)
    const { minimum, maximum, ...price } = settings.price ?? {}
    if (typeof (minimum ?? maximum) === 'number')
      settings.price = { ...price, minPerChunk: minimum ?? undefined, maxPerChunk: maximum ?? undefined }
    if ((settings.diskGib ?? Infinity) < MIN_DISK_GIB) settings.diskGib = MIN_DISK_GIB
    return JSON.stringify(settings) === before ? undefined : settings
  } catch {
    return undefined
  }
}
