import { execFileSync } from 'node:child_process'
import { expect, it } from 'vitest'

it.runIf(process.platform === 'linux')('a node without free descriptors takes no sandbox for ended', () => {
  const script = `
    const { endAllProcesses } = await import('./src/execution/first-process.ts')
    const { processMark } = await import('./src/execution/processes.ts')
    const { openSync, writeSync } = await import('node:fs')
    const first = (await import('node:child_process')).spawn('cat')
    const mark = processMark(first.pid)
    try { for (;;) openSync('/dev/null') } catch {}
    await endAllProcesses(mark)
    writeSync(1, String(first.signalCode))
    process.exit()`
  const node = [process.execPath, '--import', 'tsx', '--input-type=module', '-e', script]
  expect(execFileSync('sh', ['-c', 'ulimit -n 100; exec "$@"', 'sh', ...node], { encoding: 'utf8' })).toBe('SIGKILL')
})
