import { expect, it, onTestFinished } from 'vitest'
import { Sandbox } from './sandboxed.ts'

it('separates a line that is not JSON, and reads a list after a blank line', async () => {
  const sandbox = await Sandbox.open()
  onTestFinished(async () => await sandbox.close())
  const results = [{ 'a.jsonl': '{"v":1}\n{"v":NaN}\n', 'b.json': '\n[\n{"v": 2}\n]' }]
  const files = await sandbox.assemble('schema', results, { schema: { required: ['v'] }, invalid: 'separate' })
  expect(String(files['result.jsonl'])).toBe('{"v":1}\n{"v":2}\n')
  expect(JSON.parse(String(files['invalid.jsonl']))).toMatchObject({ line: 2, record: '{"v":NaN}' })
  expect(sandbox.warnings).toHaveLength(1)
})
