/** Enables the sample sizes of the published figures, and new random cases. One file may then take an hour. */
export const SOAK = process.env['NIGHTSHIFT_TEST_SOAK'] === '1'

/** Set in the full tier. A file that only that tier runs may use larger sizes there; a file's name decides its tier. */
export const FULL = SOAK || process.env['NIGHTSHIFT_TEST_FULL'] === '1'

/** Seeds every random case. CI keeps it fixed; the release and the soak draw a fresh one, and print it. */
export const TEST_SEED = Number(process.env['NIGHTSHIFT_SEED'] ?? (SOAK ? Date.now() % 1_000_000 : 1))
