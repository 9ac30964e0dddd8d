import { describe, expect, it } from 'vitest'
import { ContentLocks } from '../../src/storage/content-locks.ts'

const deleted: string[] = []
const remove = (sha256: string): Promise<void> => {
  deleted.push(sha256)
  return Promise.resolve()
}

describe('locks on content', () => {
  it('keep content until the last owner unlocks it', async () => {
    const locks = new ContentLocks()
    await locks.lock('a', 'x')
    await locks.lock('a', 'x')
    await locks.lock('b', 'x')
    locks.unlock('a')
    await locks.delete('x', remove)
    expect(deleted).toEqual([])
    expect(locks.lockedBy('b')).toEqual(['x'])
    locks.unlock('b')
    await locks.delete('x', remove)
    expect(deleted).toEqual(['x'])
  })

  it('wait for a deletion in progress', async () => {
    const locks = new ContentLocks()
    let finish: () => void = () => undefined
    const removing = locks.delete('x', async () => {
      await new Promise<void>(resolve => {
        finish = resolve
      })
    })
    let isLocked = false
    const locking = locks.lock('a', 'x').then(() => {
      isLocked = true
    })
    await new Promise(resolve => {
      setImmediate(resolve)
    })
    expect(isLocked).toBe(false)
    finish()
    await Promise.all([removing, locking])
    expect(isLocked).toBe(true)
  })

  it('propagate a deletion error', async () => {
    const locks = new ContentLocks()
    await expect(
      locks.delete('x', async () => {
        throw new Error('disk')
      })
    ).rejects.toThrow('disk')
    await expect(locks.lock('a', 'x')).resolves.toBeUndefined()
  })
})
