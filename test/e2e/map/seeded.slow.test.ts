import { TEST_SEED } from '../../support/full.ts'
import { seededCases } from './seeded-effects.ts'
import { testAgainstParallel } from './seeded-suite.ts'

testAgainstParallel(await seededCases(TEST_SEED, 9), ['two machines'])
