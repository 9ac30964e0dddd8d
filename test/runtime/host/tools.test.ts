import { execFileSync } from 'node:child_process'
import { mkdirSync, readdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { createHostExecutor } from '../../../src/runtime/host/host-executor.ts'
import { MachinePrograms } from '../../../src/runtime/host/machine-programs.ts'
import { hostTask, run, scratch } from '../support/tasks.ts'

test('uses a venv that comes before shims in PATH, and finds its namespace packages', async () => {
  const [venv, shims] = [scratch(), join(scratch(), 'shims')]
  execFileSync('/usr/bin/python3', ['-m', 'venv', '--without-pip', venv])
  mkdirSync(join(venv, 'lib', readdirSync(join(venv, 'lib'))[0]!, 'site-packages/nspkg/sub'), { recursive: true })
  mkdirSync(shims)
  symlinkSync('/usr/bin/python3', join(shims, 'python3'))
  const programs = new MachinePrograms(`${venv}/bin:${shims}`)
  expect((await programs.find('python3'))?.path).toBe(`${venv}/bin/python3`)
  expect((await programs.tools()).pythonModules).toContain('nspkg')
})

test('shows host apps the versioned settings that runtimes link to', async () => {
  const executor = await createHostExecutor({ isolation: 'namespaces', slots: 1 })
  onTestFinished(async () => await executor.close())
  const script =
    'cat /usr/lib/python3.*/sitecustomize.py /usr/lib/jvm/*/conf/security/java.security 2>/dev/null | wc -c'
  const { outcome } = await run(executor, hostTask(script))
  expect(Number(outcome.logs.stdout)).toBeGreaterThan(0)
  expect(outcome.logs.stdout).toBe(execFileSync('sh', ['-c', script], { encoding: 'utf8' }))
})
