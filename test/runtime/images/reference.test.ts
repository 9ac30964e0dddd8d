import { describe, expect, it } from 'vitest'
import { parseConfig, parseDocument } from '../../../src/runtime/images/manifests.ts'
import { formatReference, parseReference } from '../../../src/runtime/images/references.ts'
import { nameRefusal, patternMatches } from '../../../src/model/owner-rules.ts'

const DIGEST = `sha256:${'a'.repeat(64)}`

describe('image references', () => {
  it.each([
    ['python', 'docker.io/library/python:latest'],
    ['python:3.13-slim', 'docker.io/library/python:3.13-slim'],
    ['docker.io/python', 'docker.io/library/python:latest'],
    ['index.docker.io/library/python:3', 'docker.io/library/python:3'],
    ['index.docker.io/python:3', 'docker.io/library/python:3'],
    ['Index.Docker.io/team/app', 'docker.io/team/app:latest'],
    ['team/app', 'docker.io/team/app:latest'],
    ['ghcr.io/team/app/part:1.2', 'ghcr.io/team/app/part:1.2'],
    ['localhost/app', 'localhost/app:latest'],
    ['127.0.0.1:5000/app:x', '127.0.0.1:5000/app:x'],
    ['Registry.Example.org/app', 'registry.example.org/app:latest'],
    [`team/app@${DIGEST}`, `docker.io/team/app@${DIGEST}`],
    [`team/app:1@${DIGEST}`, `docker.io/team/app:1@${DIGEST}`]
  ])('%s is %s', (given, full) => {
    expect(formatReference(parseReference(given))).toBe(full)
    expect(formatReference(parseReference(full))).toBe(full)
  })

  it.each([
    '',
    'UPPER',
    'a b',
    'app:',
    'app@sha256:12',
    '../etc',
    'host:5000/',
    'app:tag:tag',
    'a//b',
    '-x/y',
    'http://x/y',
    `${'a'.repeat(300)}`,
    'app\n',
    'app;rm'
  ])('%j is refused', given => {
    expect(() => parseReference(given)).toThrow(/not the name of an image/)
  })
})

describe('lists of allowed and denied images', () => {
  const name = 'docker.io/library/python:3.13'
  it.each([
    [['python'], [], undefined],
    [['python:3.13'], [], undefined],
    [['python:3.12'], [], /not on this machine's list/],
    [['docker.io/*'], [], undefined],
    [['*'], ['python'], /deny list \(python\)/],
    [[], ['*/python*'], /deny list/],
    [[], ['ghcr.io/*'], undefined],
    [['pyth'], [], /not on this machine's list/],
    [['ghcr.io/*'], [], /not on this machine's list/]
  ])('allow %j, deny %j', (allow, deny, expected) => {
    const refusal = nameRefusal(name, { allow, deny })
    if (expected === undefined) expect(refusal).toBeUndefined()
    else expect(refusal).toMatch(expected)
  })
})

it('a name with a line break does not get past a list that denies all', () => {
  expect(nameRefusal('a\nb', { allow: [], deny: ['*'] })).toMatch(/deny list/)
  expect(patternMatches('*', 'a\nb')).toBe(true)
})

it('an image is denied by its id too, whatever its name', () => {
  const id = `sha256:${'a'.repeat(64)}`
  expect(nameRefusal('docker.io/library/any:1', { allow: [], deny: [id] }, id)).toMatch(/deny list/)
})

it('the parts of a pattern do not overlap', () => {
  expect(['aba', 'abba', 'ab-ba'].map(name => patternMatches('ab*ba', name))).toEqual([false, true, true])
  expect(['ab', 'abb', 'abbc'].map(name => patternMatches('a*b*b', name))).toEqual([false, true, false])
})

it('matches a pattern on which a backtracking matcher would never finish', () => {
  const [name, pattern] = ['-'.repeat(256), `${'*-'.repeat(12)}test`]
  expect(patternMatches(pattern, name)).toBe(false)
  expect(nameRefusal(`docker.io/library/${name}`, { allow: [], deny: [pattern] })).toBeUndefined()
})

it('limits the variables, labels and volumes of an image config', () => {
  const configWith = (config: unknown): Buffer =>
    Buffer.from(JSON.stringify({ architecture: 'amd64', os: 'linux', rootfs: { diff_ids: [DIGEST] }, config }))
  const names = Array.from({ length: 2001 }, (_, i) => `a${i}=`)
  const many = Object.fromEntries(names.map(name => [name, {}]))
  expect(parseConfig(configWith({ Env: names.slice(1), Labels: null }), 'it').os).toBe('linux')
  for (const config of [{ Env: names }, { Labels: many }, { Volumes: many }, { Env: ['a='.padEnd(600_000)] }])
    expect(() => parseConfig(configWith(config), 'it')).toThrow(/too many variables/)
})

it('rejects a deeply nested config as an image error', () => {
  const head = JSON.stringify({ architecture: 'amd64', os: 'linux', rootfs: { diff_ids: [DIGEST] } }).slice(0, -1)
  const config = Buffer.from(`${head},"config":${'['.repeat(100_000)}${']'.repeat(100_000)}}`)
  expect(() => parseConfig(config, 'it')).toThrow(/too many variables/)
})

it('drops unused manifest and config fields, which could retain 100 MB', () => {
  const more = { junk: [{}] }
  const bytesOf = (value: object): Buffer => Buffer.from(JSON.stringify({ ...value, ...more }))
  const part = { digest: DIGEST, size: 1, platform: { architecture: 'amd64', os: 'linux', ...more }, ...more }
  const config = { architecture: 'amd64', os: 'linux', rootfs: { diff_ids: [DIGEST], ...more }, config: more }
  const kept = [
    parseDocument(bytesOf({ config: part, layers: [part] }), 'it'),
    parseDocument(bytesOf({ manifests: [part] }), 'it'),
    parseConfig(bytesOf(config), 'it')
  ]
  expect(JSON.stringify(kept)).not.toContain('junk')
})

it('a wildcard in the registry host does not match a repository path', () => {
  const lists = { allow: ['*.example.com/*'], deny: [] }
  expect(nameRefusal('a.example.com/team/b:1', lists)).toBeUndefined()
  expect(nameRefusal('docker.io/stranger/a.example.com/b:1', lists)).toMatch(/not on this machine's list/)
})
