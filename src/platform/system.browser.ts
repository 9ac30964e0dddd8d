export function architecture(): string {
  return 'wasm32'
}

export function environmentVariable(_name: string): string | undefined {
  return undefined
}

/** Unknown in a browser, so nothing relies on spare memory. */
export function availableMemoryShare(): number {
  return 0
}

export function readFileAt(path: string, _target: Uint8Array, _position: number, _length: number): Promise<number> {
  return Promise.reject(new Error(`a browser cannot read the file ${path}`))
}
