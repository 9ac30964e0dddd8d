import { tmpdir } from 'node:os'
import { afterAll } from 'vitest'
import { removeFolders } from './folder.ts'

// What a test starts writes to pipes that the test reads; a CI that forces colours means its own log.
delete process.env.FORCE_COLOR

// tests write their own apps, and have no terminal to say so at
process.env.NIGHTSHIFT_TRUSTED_FOLDERS = tmpdir()

// here, as what files of tests share is loaded once for all of them
afterAll(removeFolders)
