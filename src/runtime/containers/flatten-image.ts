import { writeFile } from 'node:fs/promises'
import { join, posix } from 'node:path'
import { removeFile, removeTree } from '../../fs/remove-tree.ts'
import { type CanonicalTar, writeCanonicalTar } from '../images/canonical-tar.ts'
import { ImageTree } from '../images/image-tree.ts'
import { charactersOf, keptMode, unpackLayer, type UnpackOptions } from '../images/unpack-layer.ts'
import { topLayer } from './engine-archive.ts'
import { rawSettingsOf, settingsOf } from './image-setup.ts'
import type { ImageContent, ImageSetup } from './image-store.ts'
import { prepareRoot } from './prepare-root.ts'

interface FlatImage extends CanonicalTar {
  readonly setup: ImageSetup
  /** the directory with the content of `setup.copies`, which the tar lacks */
  readonly originals: string
}

/**
 * Merges the verified layers of an image into one canonical tar in `dir`, so that no engine parses an archive that an
 * attacker wrote. Deletes the layer files.
 */
export async function flattenImage(
  layerFiles: readonly string[],
  { config, keep, chargeInode }: ImageContent,
  dir: string,
  signal: AbortSignal
): Promise<FlatImage> {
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
  const { user, ...setup } = await prepareRoot(tree, settingsOf(rawSettingsOf(config)))
  const { volumes, copies = [] } = setup
  const applyTop = async (name: string): Promise<void> => {
    await writeFile(join(dir, name), await topLayer({ volumes, sbinDirectory: realSbin(tree), user }))
    await apply(join(dir, name), { modeOf: mode => mode })
  }
  await applyTop('top')
  const originals = join(dir, 'originals')
  if (copies.length > 0) {
    // the top layer may have turned a directory into a symlink
    for (const path of copies) tree.ensureMountPoint(path)
    await tree.moveOut(copies).build(originals, signal)
    // both parts need its files
    await applyTop('top-again')
  }
  const tar = await writeCanonicalTar(tree, join(dir, 'flat.tar'), keep, signal)
  await removeTree(unpacked)
  return { ...tar, setup, originals }
}

/** Root owns every file, and the container's user must be able to read them. */
function rootOwnedMode(mode: number): number {
  const kept = keptMode(mode)
  return kept | (((kept >> 6) & 0o5) * 0o11)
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
