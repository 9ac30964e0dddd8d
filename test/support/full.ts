/** Enables the sample sizes of the published figures, and new random cases. One file may then take an hour. */
export const SOAK = process.env['NIGHTSHIFT_TEST_SOAK'] === '1'

/** Enables the full tier: more seeds, more faults, and tests that take minutes. */
export const FULL = SOAK || process.env['NIGHTSHIFT_TEST_FULL'] === '1'

/** Enables tests that take 10 s or more. */
export const SLOW = FULL || process.env['NIGHTSHIFT_TEST_SLOW'] === '1'

/** For tests that draw their own random cases. */
export const TEST_SEED = Number(process.env['NIGHTSHIFT_SEED'] ?? (SOAK ? Date.now() % 1_000_000 : 1))
