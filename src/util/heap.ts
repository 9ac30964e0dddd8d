import { getHeapStatistics } from 'node:v8'

/** The V8 heap limit, derived from the machine's memory. Exceeding it kills the process. */
export const HEAP_BYTES = getHeapStatistics().heap_size_limit
