/**
 * The process object for the runner's modules, which outlives `lockDown`. An import of `node:process` would open the
 * streams in it. After that a read of stdin no longer waits for the node, and an idle runner asks a thousand times a
 * second.
 */
export const { process } = globalThis
