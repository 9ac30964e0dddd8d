/**
 * Has decoders that are made from now on keep a byte order mark. Both runtimes decode paths with them, and a result
 * checker that opens a stranger's file with that mark before its name would read the one without it.
 */
export function keepByteOrderMarks(): void {
  globalThis.TextDecoder = class extends TextDecoder {
    constructor(...[encoding, options]: ConstructorParameters<typeof TextDecoder>) {
      super(encoding, { ignoreBOM: true, ...options })
    }
  }
}
