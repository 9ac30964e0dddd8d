/**
 * Makes new TextDecoders preserve a BOM. Both runtimes decode paths with them, so a result checker opening an
 * untrusted file whose name starts with a BOM would otherwise read a different file.
 */
export function keepByteOrderMarks(): void {
  globalThis.TextDecoder = class extends TextDecoder {
    constructor(...[encoding, options]: ConstructorParameters<typeof TextDecoder>) {
      super(encoding, { ignoreBOM: true, ...options })
    }
  }
}
