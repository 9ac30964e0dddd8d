/**
 * Removes a tree, restoring directory permissions as it goes. It resolves paths relative to open descriptors, because
 * `chmod -R` can follow symlinks. It runs from its source text, so it can refer to nothing outside itself.
 */
export function removeByDescriptors(root: string): void {
  const fs = process.getBuiltinModule('node:fs')
  const { randomUUID } = process.getBuiltinModule('node:crypto')
  // opens a directory regardless of its permissions
  const O_PATH = 0o10000000
  // Each level takes two descriptors, so deeper directories are moved to the top.
  const MAX_OPEN_DEPTH = 16
  let top: { here: string; dev: number; hasMore: boolean } | undefined

  function removeEntries(here: string, depth: number): void {
    const list = fs.opendirSync(here, { encoding: 'buffer' as BufferEncoding })
    for (let entry = list.readSync(); entry !== null; entry = list.readSync())
      remove(Buffer.concat([Buffer.from(here), Buffer.from(entry.name)]), depth + 1)
    list.closeSync()
  }

  function remove(path: string | Buffer, depth: number): void {
    try {
      return fs.unlinkSync(path)
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException
      if (code === 'ENOENT') return
      if (code !== 'EISDIR') throw error
    }
    const held = fs.openSync(path, O_PATH | fs.constants.O_DIRECTORY | fs.constants.O_NOFOLLOW)
    const here = `/proc/self/fd/${held}/`
    const { dev, mode } = fs.fstatSync(held)
    top ??= { here, dev, hasMore: false }
    if (dev !== top.dev) throw new Error('another disk is mounted in it')
    if ((mode & 0o700) !== 0o700) fs.chmodSync(here, 0o700)
    if (depth === MAX_OPEN_DEPTH) {
      fs.renameSync(path, top.here + randomUUID())
      top.hasMore = true
    } else {
      do {
        if (depth === 0) top.hasMore = false
        removeEntries(here, depth)
      } while (depth === 0 && top.hasMore)
      fs.rmdirSync(path)
    }
    fs.closeSync(held)
  }

  try {
    remove(root, 0)
  } catch (error) {
    process.stderr.write((error as Error).message)
    process.exitCode = 1
  }
}
