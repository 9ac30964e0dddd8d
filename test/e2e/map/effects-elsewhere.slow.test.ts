import { testEffectLines } from './effect-suite.ts'

testEffectLines('others')
