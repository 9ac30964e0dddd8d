import { testEverydayLines } from './everyday-suite.ts'

testEverydayLines('others')
