import { chown, readFile, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { storeFolders } from '../../src/node/data-folder.ts'
import { openDurableStore } from '../../src/storage/durable-store.ts'
import { nightshift } from '../support/command.ts'
import { folder } from '../support/folder.ts'

it.runIf(process.getuid?.() === 0).each(['ledger verify', 'ledger repair --yes', 'receipt export --out OUT'])(
  '"%s" opens no database of another user, whose links would have any file written',
  async command => {
    const [mine, theirs] = [await folder({ notes: 'mine' }), await folder()]
    await (await openDurableStore({ ...storeFolders(theirs), log: () => undefined })).close()
    // the names that the database takes next
    for (const name of ['MANIFEST-000004', '000005.log', '000006.log'])
      await symlink(join(mine, 'notes'), join(theirs, 'state', name))
    await chown(theirs, 65534, 65534)
    const words = command.split(' ').map(word => (word === 'OUT' ? join(mine, 'out') : word))
    const { stderr } = await nightshift(...words, '--data', theirs)
    expect(await readFile(join(mine, 'notes'), 'utf8')).toBe('mine')
    expect(stderr).toContain('belongs to another user')
  }
)
