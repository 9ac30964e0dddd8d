import { compareFiles } from '../../../src/data/compare/compare-files.ts'
import type { CompareRules } from '../../../src/model/comparison.ts'
import { folder } from '../../support/folder.ts'

type Content = string | Uint8Array

/** Compares two versions of one file. */
export async function compare(name: string, a: Content, b: Content, tolerance?: number, rules: CompareRules = {}) {
  return await compareFiles([await folder({ [name]: a }), await folder({ [name]: b })], [name], { rules, tolerance })
}
