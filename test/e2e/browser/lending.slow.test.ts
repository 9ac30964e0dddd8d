import { describe } from 'vitest'
import { canBrowse } from './lab.ts'
import { testLending } from './lending.ts'

describe.runIf(await canBrowse('chromium', 'clang'))('a tab of Chromium', () => testLending(['chromium']))
