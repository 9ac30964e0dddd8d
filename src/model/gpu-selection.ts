// A job asks for each GPU with a *selector*: model names, of which one must match, and optionally a minimum
// of memory and a share of the device, as in `A100|H100 >=40GiB share=0.5`.

/** What selectors are matched against. */
export interface SelectableGpu {
  readonly model: string
  /** 0 or absent when unknown */
  readonly vramMiB?: number
}

export const MIN_GPU_SHARE = 0.01

const MIN_MEMORY = / ?>=(\d+)GiB$/
const SHARE = / ?share=(0\.\d+)$/
/** Error correction takes a sixteenth, so a card that is sold with 24 GB can report 22.5 GiB. */
const MIN_REPORTED_SHARE = 0.93

/** @param models empty for any model */
export function gpuSelector(models: readonly string[], minGib = 0, share = 1): string {
  const memory = minGib > 0 ? `>=${Math.ceil(minGib)}GiB` : ''
  return [models.join('|'), memory, share < 1 ? `share=${share}` : ''].filter(Boolean).join(' ')
}

function parseSelector(selector: string): { names: readonly string[]; minGib: number; share: number } {
  const device = selector.replace(SHARE, '')
  return {
    names: device.replace(MIN_MEMORY, '').split('|'),
    minGib: Number(MIN_MEMORY.exec(device)?.[1] ?? 0),
    share: Math.max(MIN_GPU_SHARE, Number(SHARE.exec(selector)?.[1] ?? 1))
  }
}

/**
 * The part of each device that a request reserves: its share, or more if its minimum of memory needs that.
 * @param picked the result of `pickGpus`, if the devices are known
 */
export function sharesOf(wanted: readonly string[] | number, picked: readonly SelectableGpu[] = []): number[] {
  if (typeof wanted === 'number') return Array.from({ length: Math.ceil(wanted) }, () => Math.min(1, wanted))
  return wanted.map((selector, index) => {
    const { share, minGib } = parseSelector(selector)
    const vramMiB = picked[index]?.vramMiB ?? 0
    return vramMiB === 0 ? share : Math.min(1, Math.max(share, (minGib * 1024) / vramMiB))
  })
}

/** Whether it has a choice of models or a minimum of memory. */
export function isCompoundSelector(selector: string): boolean {
  return selector.includes('|') || parseSelector(selector).minGib > 0
}

export function memoryGibOf({ vramMiB = 0 }: SelectableGpu): number {
  return Math.ceil(vramMiB / 1024)
}

function matcherOf(selector: string): (device: SelectableGpu) => boolean {
  const { minGib, names } = parseSelector(selector)
  const choices = names.map(wordsOf)
  return ({ model, vramMiB = 0 }) => {
    const words = wordsOf(model)
    return vramMiB >= minGib * 1024 * MIN_REPORTED_SHARE && choices.some(name => words.includes(name))
  }
}

/** Each word stands between spaces, so that "A100" is part of "A100-SXM4" but not of "A1000". */
function wordsOf(name: string): string {
  return ` ${name.toLowerCase()} `.replaceAll(/[^\p{L}\p{N}]+/gu, ' ')
}

/**
 * Picks one device for each selector, or a number of any, preferring earlier ones. Undefined when there are not enough.
 * @param hasRoom whether that share of a device is free
 */
export function pickGpus<T extends SelectableGpu>(
  devices: readonly T[],
  wanted: readonly string[] | number,
  hasRoom: (device: T, share: number) => boolean = () => true
): readonly T[] | undefined {
  if (typeof wanted === 'number') {
    const free = devices.filter(device => hasRoom(device, Math.min(1, wanted)))
    return free.length >= wanted ? free.slice(0, Math.ceil(wanted)) : undefined
  }
  if (devices.length < wanted.length) return undefined
  const candidates = wanted.map(selector =>
    devices.filter(matcherOf(selector)).filter(device => hasRoom(device, sharesOf([selector], [device])[0] ?? 1))
  )
  // Bipartite matching by augmenting paths: a wide selector must not keep the only device that a narrow one accepts.
  const takenBy = new Map<T, number>()
  const assign = (selector: number, tried: Set<T>): boolean => {
    const free = candidates[selector]?.find(device => !takenBy.has(device))
    const device = free ?? candidates[selector]?.find(other => displace(other, tried))
    if (device !== undefined) takenBy.set(device, selector)
    return device !== undefined
  }
  const displace = (device: T, tried: Set<T>): boolean =>
    !tried.has(device) && assign(takenBy.get(device) ?? -1, tried.add(device))
  if (!wanted.every((_, selector) => assign(selector, new Set()))) return undefined
  return [...takenBy].sort(([, a], [, b]) => a - b).map(([device]) => device)
}
