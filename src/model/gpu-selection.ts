// A job asks for each GPU with a *selector*: model names, of which one must match, and optionally a minimum
// of memory, as in `A100|H100 >=40GiB`.

/** What selectors are matched against. */
export interface SelectableGpu {
  readonly model: string
  /** 0 or absent when unknown */
  readonly vramMiB?: number
}

const MIN_MEMORY = / ?>=(\d+)GiB$/
/** Error correction takes a sixteenth, so a card that is sold with 24 GB can report 22.5 GiB. */
const MIN_REPORTED_SHARE = 0.93

/** @param models empty for any model */
export function gpuSelector(models: readonly string[], minGib = 0): string {
  const memory = minGib > 0 ? `>=${Math.ceil(minGib)}GiB` : ''
  return [models.join('|'), memory].filter(Boolean).join(' ')
}

/** Whether it has a choice of models or a minimum of memory. */
export function isCompoundSelector(selector: string): boolean {
  return selector.includes('|') || MIN_MEMORY.test(selector)
}

export function memoryGibOf({ vramMiB = 0 }: SelectableGpu): number {
  return Math.ceil(vramMiB / 1024)
}

function matcherOf(selector: string): (device: SelectableGpu) => boolean {
  const minGib = Number(MIN_MEMORY.exec(selector)?.[1] ?? 0)
  const names = selector.replace(MIN_MEMORY, '').split('|').map(wordsOf)
  return ({ model, vramMiB = 0 }) => {
    const words = wordsOf(model)
    return vramMiB >= minGib * 1024 * MIN_REPORTED_SHARE && names.some(name => words.includes(name))
  }
}

/** Each word stands between spaces, so that "A100" is part of "A100-SXM4" but not of "A1000". */
function wordsOf(name: string): string {
  return ` ${name.toLowerCase()} `.replaceAll(/[^\p{L}\p{N}]+/gu, ' ')
}

/** Picks one device for each selector, or a number of any. Undefined when there are not enough. */
export function pickGpus<T extends SelectableGpu>(
  devices: readonly T[],
  wanted: readonly string[] | number
): readonly T[] | undefined {
  if (typeof wanted === 'number') return devices.length >= wanted ? devices.slice(0, wanted) : undefined
  if (devices.length < wanted.length) return undefined
  const candidates = wanted.map(selector => devices.filter(matcherOf(selector)))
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
