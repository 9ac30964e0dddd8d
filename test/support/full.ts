/** Enables the full tier: more seeds, more faults, and tests that take minutes. */
export const FULL = process.env['NIGHTSHIFT_TEST_FULL'] === '1'

/** Enables tests that take 10 s or more. CI runs them. */
export const SLOW = FULL || process.env['NIGHTSHIFT_TEST_SLOW'] === '1'
