import { tmpdir } from 'node:os'
import { afterAll, beforeEach } from 'vitest'
import { removeFolders } from './folder.ts'

// What a test starts writes to pipes that the test reads; a CI that forces colours means its own log.
delete process.env.FORCE_COLOR

// tests write their own apps, and have no terminal to say so at
process.env.NIGHTSHIFT_TRUSTED_FOLDERS = tmpdir()

// here, as what files of tests share is loaded once for all of them
afterAll(removeFolders)

// commands change the umask of their process, which later tests share
beforeEach(() => {
  const umask = process.umask(0o077)
  process.umask(umask)
  return () => void process.umask(umask)
})
