import { execFileSync } from 'node:child_process'
import { expect, it } from 'vitest'

it.runIf(process.platform === 'linux')('kills a sandbox even when out of file descriptors', () => {
  const script = `
    const { endAllProcesses } = await import('./src/runtime/first-process.ts')
    const { isAlive, processMark } = await import('./src/runtime/processes.ts')
    const { closeSync, openSync, writeSync } = await import('node:fs')
    const first = (await import('node:child_process')).spawn('cat')
    const mark = processMark(first.pid)
    const spare = openSync('/dev/null')
    try { for (;;) openSync('/dev/null') } catch {}
    await endAllProcesses(mark)
    closeSync(spare)
    // Node may not have heard of the end yet, so the system is asked
    writeSync(1, isAlive(mark) ? 'runs' : 'ended')
    process.exit()`
  const node = [process.execPath, '--input-type=module', '-e', script]
  expect(execFileSync('sh', ['-c', 'ulimit -n 100; exec "$@"', 'sh', ...node], { encoding: 'utf8' })).toBe('ended')
})
