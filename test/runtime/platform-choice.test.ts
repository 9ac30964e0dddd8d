import { describe, expect, it } from 'vitest'
import { choosePlatform } from '../../src/runtime/platform-choice.ts'

const manifest = (container: string) => ({
  platform: 'docker' as const,
  platform_config: { container },
  entrypoint: 'main.py'
})

/** Why a block stays in containers; undefined for one that does not. */
function whyNoWasm(block: Parameters<typeof choosePlatform>[0]): string | undefined {
  let reason: string | undefined
  const platform = choosePlatform(block, true, why => {
    reason = why
  })
  expect(platform).toBe(reason === undefined ? 'python-wasm' : 'docker')
  return reason
}

describe('what may run in python-wasm', () => {
  it.each([
    'python',
    'python:3',
    'python:3.12-slim',
    'library/python:3',
    'docker.io/library/python:3',
    `python@sha256:${'a'.repeat(64)}`
  ])('accepts the stock image %s', image => {
    expect(whyNoWasm(manifest(image))).toBeUndefined()
  })

  it.each(['mypython:3', 'someone/python:3', 'registry.example/python:3', 'pypy:3', '', 'python:3 evil'])(
    'refuses the image %j',
    image => {
      expect(whyNoWasm(manifest(image))).toContain('image')
    }
  )

  it('refuses what needs more than Python', () => {
    expect(whyNoWasm({ ...manifest('python:3'), entrypoint: 'main.sh' })).toContain('main.sh')
    expect(whyNoWasm({ ...manifest('python:3'), platform_config: { container: 'python:3', network: 'egress' } })).toBe(
      'it asks for the network'
    )
  })
})
