import { posix } from 'node:path'
import { NightshiftError } from '../../model/errors.ts'
import { MOST_NAME_CHARS } from '../../fs/tar-reader.ts'

export const TAR_KIND = { file: '0', hardLink: '1', symbolicLink: '2', folder: '5' } as const

/** An entry of a tar, as the engines read it. */
export interface EngineEntry {
  /** the letter in its header, or the one that a blank stands for */
  readonly kind: string
  /** from the root, which is "/", without "." and ".." */
  readonly path: string
  /** as it is written */
  readonly link: string
  /** its user and group, as they are written */
  readonly owner: string
  /** an engine goes to it again for each */
  readonly attributes: ReadonlyMap<string, string>
}

/** Told of each entry; of undefined where programs may not agree on it. */
export type OnEntry = (entry: EngineEntry | undefined) => void

/**
 * @param before what the headers before it say, by their kind
 * @returns undefined where its name is not clear
 * @throws NS_E_IMAGE for a name that would take long to tidy
 */
export function entryOf(header: Buffer, before: ReadonlyMap<string, string>): EngineEntry | undefined {
  const attributes = attributesOf(before.get('x') ?? '')
  const long = (kind: string, key: string): string =>
    (before.get(kind) ?? '').replace(/\0.*$/s, '') || (attributes?.get(key) ?? '')
  const name = long('L', 'path') || shortName(header)
  if (attributes === undefined || name === undefined) return undefined
  const link = long('K', 'linkpath') || textAt(header, 157, 257)
  if (Math.max(name.length, link.length) > MOST_NAME_CHARS)
    throw new NightshiftError('NS_E_IMAGE', 'a layer of the image has a name that no file can have')
  const kind = textAt(header, 156, 157) || (name.endsWith('/') ? TAR_KIND.folder : TAR_KIND.file)
  const owner = `${header.toString('latin1', 108, 124)} ${attributes.get('uid') ?? ''} ${attributes.get('gid') ?? ''}`
  return { kind, path: posix.resolve('/', name), link, owner, attributes }
}

/** Only one format has the first folders of a name in a field of their own. That of GNU may have times there. */
function shortName(header: Buffer): string | undefined {
  const [name, prefix] = [textAt(header, 0, 100), textAt(header, 345, 500)]
  if (prefix === '') return name
  if (textAt(header, 257, 263) === 'ustar')
    return textAt(header, 508, 512) === 'tar' && prefix.length > 131 ? undefined : `${prefix}/${name}`
  return /^([0-7]{11}\0|\0{12}){2}$/.test(header.toString('latin1', 345, 369)) ? name : undefined
}

/** The attributes of an entry, each of which begins with its length; undefined where they are unclear. */
export function attributesOf(text: string): ReadonlyMap<string, string> | undefined {
  const attributes = new Map<string, string>()
  for (let rest = text; rest !== '';) {
    const length = Number(/^([1-9]\d*) /.exec(rest)?.[1])
    if (!(length <= rest.length)) return undefined
    const [, key, value = ''] = /^\d+ ([^=]*)=(.*)\n$/s.exec(rest.slice(0, length)) ?? []
    if (key === undefined) return undefined
    attributes.set(key, value)
    rest = rest.slice(length)
  }
  return attributes
}

export function textAt(block: Buffer, from: number, to: number): string {
  return block.toString('latin1', from, to).replace(/\0.*$/s, '')
}
