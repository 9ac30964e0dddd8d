import { execFileSync } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { readBlockTemplate, readTemplate } from '../../../src/data/blocks/template.ts'
import { folder } from '../../support/folder.ts'

async function read(template: object | string): Promise<unknown> {
  return await readTemplate(join(await folder({ 't.json': template }), 't.json'))
}

describe('readTemplate', () => {
  it('reads params', async () => {
    expect(
      await read({
        id: 't',
        description: 'd',
        app: 'demo@1',
        partitioner: 'replicate',
        assembler: 'zip',
        dataSource: { dataSourceDescriptor: 'bypass' },
        dataDestination: { dataSourceDescriptor: 'bucket', params: { x: 1 } },
        params: { partitioner: { n: 5 }, assembler: {}, app: { prompt: 'p' } }
      })
    ).toEqual({
      id: 't',
      description: 'd',
      app: 'demo@1',
      partitioner: 'replicate',
      assembler: 'zip',
      dataSource: { dataSourceDescriptor: 'bypass' },
      dataDestination: { dataSourceDescriptor: 'bucket', params: { x: 1 } },
      params: { partitioner: { n: 5 }, app: { prompt: 'p' }, assembler: {} },
      config: {}
    })
  })

  it('rejects a file that exceeds the request depth limit', async () => {
    const deep = `{"id":"t","app":"a","params":{"app":{"a":${'['.repeat(200)}${']'.repeat(200)}}}}`
    await expect(read(deep)).rejects.toThrow('levels')
  })

  it('reads default_params, and tags from them when none are given', async () => {
    expect(
      await read({
        id: 't',
        default_params: {
          partitioner: { app_id: 'fan', version: '0.2', parameters: { urls: ['u'] } },
          app: { app_id: 'scrape', version: '0.1', parameters: { timeout: 3 } },
          assembler: { app_id: 'join', parameters: {} }
        }
      })
    ).toMatchObject({
      app: 'scrape@0.1',
      partitioner: 'fan@0.2',
      assembler: 'join',
      params: { partitioner: { urls: ['u'] }, app: { timeout: 3 }, assembler: {} }
    })
  })

  it('lets tags and params win over default_params', async () => {
    expect(
      await read({
        id: 't',
        app: 'mine',
        params: { app: { a: 1 } },
        defaultParams: { app: { app_id: 'other', version: '1.0', parameters: { a: 2 } }, partitioner: { lines: 3 } }
      })
    ).toMatchObject({ app: 'mine', params: { app: { a: 1 }, partitioner: { lines: 3 } } })
  })

  it('does not mistake a parameter called "parameters" for a wrapper', async () => {
    expect(await read({ id: 't', app: 'a', params: { app: { parameters: { x: 1 } } } })).toMatchObject({
      params: { app: { parameters: { x: 1 } } }
    })
  })

  it('coerces strings in config and applies defaults', async () => {
    expect(
      await read({
        id: 't',
        app: 'a',
        config: { taskTimeout: '60', job_timeout: 3600, retries: '2', isTestJob: 'true' }
      })
    ).toMatchObject({
      partitioner: 'passthrough',
      assembler: 'passthrough',
      config: { taskTimeout: 60, jobTimeout: 3600, retries: 2, isTestJob: true }
    })
  })

  it.each<[string, object | string, string]>([
    ['no id', { app: 'a' }, 'id'],
    ['no app', { id: 't' }, 'app'],
    ['non-object params', { id: 't', app: 'a', params: 3 }, 'params'],
    ['non-object block params', { id: 't', app: 'a', params: { app: [1] } }, 'params.app'],
    ['a non-numeric timeout', { id: 't', app: 'a', config: { taskTimeout: 'soon' } }, 'config.taskTimeout'],
    ['params of an unknown block', { id: 't', app: 'a', params: { apps: {} } }, 'apps'],
    ['default_params of an unknown block', { id: 't', app: 'a', default_params: { apps: {} } }, 'apps'],
    ['invalid JSON', '{,}', 't.json']
  ])('refuses %s', async (_, template, words) => {
    await expect(read(template)).rejects.toMatchObject({
      code: 'NS_E_TEMPLATE_INVALID',
      message: expect.stringContaining(words),
      remedy: expect.any(String)
    })
  })

  it('reports a missing file', async () => {
    await expect(readTemplate('/no/such.json')).rejects.toMatchObject({
      code: 'NS_E_TEMPLATE_INVALID',
      message: expect.stringContaining('/no/such.json')
    })
  })
})

it('the template of an untrusted app cannot set job cost or template visibility', async () => {
  const respelled = { Budget: '100000', max_price: '100000', config: { replicas: 7 } }
  const config = { budget: '100000', maxPrice: '100000', ...respelled, taskTimeout: 5, trust: 'private' }
  const more = { files: [], isPublic: true }
  const template = await readBlockTemplate(await folder({ 'template.json': { id: 't', app: 'xy', config, ...more } }))
  expect(template?.config).toEqual({ taskTimeout: 5, trust: 'private' })
  for (const key of Object.keys(more)) expect(template).not.toHaveProperty(key)
})

it('limits a template of unknown size, such as a symlink to /dev/zero', async () => {
  const pipe = join(await folder(), 't.json')
  execFileSync('mkfifo', [pipe])
  const piped = async (size: number): Promise<unknown> => {
    const writing = writeFile(pipe, '{"id":"t","app":"a"}'.padEnd(size)).catch(() => undefined)
    return await readTemplate(pipe).finally(async () => await writing)
  }
  expect(await piped(1024 ** 2)).toMatchObject({ id: 't' })
  await expect(piped(2 * 1024 ** 2)).rejects.toMatchObject({ code: 'NS_E_TEMPLATE_INVALID' })
})
