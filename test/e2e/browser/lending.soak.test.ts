import { describe } from 'vitest'
import { canBrowse } from './lab.ts'
import { testLending } from './lending.ts'

describe.runIf(await canBrowse('chromium', 'firefox-esr', 'clang'))('tabs of Chromium and Firefox', () =>
  testLending(['chromium', 'firefox-esr'])
)
