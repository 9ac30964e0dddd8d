/**
 * A reference to `process` that survives `lockDown`. Importing `node:process` would initialize its streams and make
 * stdin non-blocking, so an idle runner would poll a thousand times per second.
 */
export const { process } = globalThis
