import { Buffer as LibraryBuffer } from 'buffer/index.js'

/** Unlike Node's, its `equals` and `copy` take no plain Uint8Array: use `Buffer.compare` and `set`. */
export const Buffer = LibraryBuffer as unknown as typeof import('./buffer.ts').Buffer
