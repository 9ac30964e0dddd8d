import { renameSync, writeFileSync } from 'node:fs'

/** The date of the nodes that start with `env`. As on a real machine, setting it leaves the monotonic clocks alone. */
export function settableClock(file: string): {
  readonly env: NodeJS.ProcessEnv
  readonly setAhead: (ms: number) => void
} {
  const script = `
    import { readFileSync } from 'node:fs'
    const now = Date.now
    Date.now = () => now() + Number(readFileSync(${JSON.stringify(file)}, 'utf8'))`
  const setAhead = (ms: number): void => {
    writeFileSync(`${file}.new`, String(ms))
    renameSync(`${file}.new`, file)
  }
  setAhead(0)
  return { env: { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(script)}` }, setAhead }
}
