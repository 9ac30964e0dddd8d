/** Enables the sample sizes of the published figures, and new random cases. One file may then take an hour. */
export const SOAK = process.env['NIGHTSHIFT_TEST_SOAK'] === '1'

/** Enables the full tier: more seeds, more faults, and tests that take minutes. */
export const FULL = SOAK || process.env['NIGHTSHIFT_TEST_FULL'] === '1'

/** Enables tests that take 10 s or more. */
export const SLOW = FULL || process.env['NIGHTSHIFT_TEST_SLOW'] === '1'
