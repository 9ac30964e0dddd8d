/** Whether the long forms of the tests run too: more seeds, more faults, and what takes minutes. */
export const FULL = process.env['NIGHTSHIFT_TEST_FULL'] === '1'

/** Whether tests of ten seconds and more run too. CI runs them; a change is tried in ten minutes without. */
export const SLOW = FULL || process.env['NIGHTSHIFT_TEST_SLOW'] === '1'
