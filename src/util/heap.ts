import { getHeapStatistics } from 'node:v8'

/** Node ends a process whose objects and texts take more, bytes. It follows from the memory of the machine. */
export const HEAP_BYTES = getHeapStatistics().heap_size_limit
