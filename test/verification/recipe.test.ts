import { expect, it } from 'vitest'
import { readJobRecipe } from '../../src/coordinator/io/job-receipt.ts'
import { simulatedJob } from '../simulation/jobs.ts'

const { spec } = simulatedJob('j-aaaaaaaaaaaaaaaa')
const { app } = spec
const read = (change: object) => readJobRecipe(JSON.stringify({ ...spec, ...change }), 1)
const withManifest = (more: object): object => ({ app: { ...app, manifest: { ...app.manifest, ...more } } })

it('reads the apps of a recipe', () => {
  expect(read({ earlier: [{ app, params: {} }] })).toHaveLength(2)
})

it.each<[string, object]>([
  ['an app that only a second run would find', { earlier: { 5: { app, params: { other: true } } } }],
  ['any number of apps in a few bytes', { earlier: { length: 1000 } }],
  ['a hash that is an API path', { app: { ...app, files: [{ ...app.files[0], sha256: '../jobs' }] } }],
  ['an array instead of a string', withManifest({ platform_config: { container: ['a'] } })],
  ['non-numeric memory', withManifest({ device_requirements: { min_memory: 'all' } })],
  ['an engine instead of its app', withManifest({ type: 'assembler' })],
  ['the same as an earlier app', { earlier: [{ ...withManifest({ type: 'assembler' }), params: {} }] }],
  ['a non-numeric time', { config: { taskTimeout: 'long' } }]
])('rejects a recipe with %s', (_, change) => {
  expect(() => read(change)).toThrow()
})
