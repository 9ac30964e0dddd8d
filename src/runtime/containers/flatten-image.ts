import { writeFile } from 'node:fs/promises'
import { join, posix } from 'node:path'
import { removeFile, removeTree } from '../../fs/remove-tree.ts'
import { type CanonicalTar, writeCanonicalTar } from '../images/canonical-tar.ts'
import { ImageTree } from '../images/image-tree.ts'
import { charactersOf, unpackLayer, type UnpackOptions } from '../images/unpack-layer.ts'
import { topLayer } from './engine-archive.ts'
import type { ImageContent } from './image-store.ts'

/**
 * Merges the verified layers of an untrusted image into one canonical tar in `dir`, so that no engine parses an archive
 * that an attacker wrote. Deletes the layer files.
 */
export async function flattenImage(
  layerFiles: readonly string[],
  { config, keep, chargeInode }: ImageContent,
  dir: string,
  signal: AbortSignal
): Promise<CanonicalTar> {
  const tree = new ImageTree(keep, chargeInode)
  const unpacked = join(dir, 'unpacked')
  const apply = async (file: string, options: UnpackOptions): Promise<void> => {
    const into = join(unpacked, posix.basename(file))
    const layer = await unpackLayer(file, into, signal, options)
    for (const entry of layer.entries) keep(charactersOf(entry))
    await tree.apply(layer, into, signal)
    await removeFile(file)
  }
  for (const file of layerFiles) await apply(file, { chargeInode, modeOf: rootOwnedMode })
  const top = join(dir, 'top')
  await writeFile(top, await topLayer(config, realSbin(tree)))
  await apply(top, { modeOf: mode => mode })
  const tar = await writeCanonicalTar(tree, join(dir, 'flat.tar'), keep, signal)
  await removeTree(unpacked)
  return tar
}

/**
 * Ownership is dropped, so what belonged to an ordinary user, who may be the container's, becomes readable by all.
 * A node that is not root must be able to read its own copy.
 */
function rootOwnedMode(mode: number, uid: number): number {
  return (mode | 0o400 | (uid === 0 ? 0 : ((mode >> 6) & 0o5) * 0o11)) & 0o755
}

/** Docker mounts its init in /sbin. Only the symlinks of a merged /usr are kept there. */
function realSbin(tree: ImageTree): string {
  const follow = (path: string): string => {
    const target = tree.readlink(path)
    return target === undefined ? path : posix.resolve('/', path, '..', target).slice(1)
  }
  const first = follow('sbin')
  const found = first === 'usr/sbin' ? follow(first) : first
  return ['usr/sbin', 'usr/bin'].includes(found) ? found : 'sbin'
}
