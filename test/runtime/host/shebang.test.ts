import { expect, it, onTestFinished } from 'vitest'
import { createHostExecutor } from '../../../src/runtime/host/host-executor.ts'
import { hostTask, run } from '../support/tasks.ts'

it.runIf(process.platform === 'linux').each([
  ['#!/bin/bash\necho {1..3}', /^1 2 3\n$/],
  ['#!/usr/bin/env bash\necho {1..3}', /^1 2 3\n$/],
  ['#!/bin/no-such-shell\necho ran', /no-such-shell is missing.*\nran\n$/]
])('runs the host script %j with its interpreter, or else with sh', async (script, output) => {
  const executor = await createHostExecutor({ isolation: 'namespaces', slots: 1 })
  onTestFinished(async () => await executor.close())
  expect((await run(executor, hostTask(script))).live).toMatch(output)
})
