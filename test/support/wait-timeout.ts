import { vi } from 'vitest'

/** A wait ends only to report a hang. Vitest's default of one second would assert speed, and has no setting. */
const WAIT_TIMEOUT_MS = 60_000

const { waitFor, waitUntil } = vi
vi.waitFor = async (condition, options) =>
  await waitFor(condition, typeof options === 'number' ? options : { timeout: WAIT_TIMEOUT_MS, ...options })
vi.waitUntil = async (condition, options) =>
  await waitUntil(condition, typeof options === 'number' ? options : { timeout: WAIT_TIMEOUT_MS, ...options })
