import { join } from 'node:path'
import fastify from 'fastify'
import { expect, it, onTestFinished } from 'vitest'
import { readUserTextFile } from '../../src/fs/read-text.ts'
import { addBodyParsers } from '../../src/api/request-body.ts'
import { folder } from '../support/folder.ts'

const TEXT = '{"name":"Müller"}'
const [UTF16, LATIN1] = [Buffer.from(`\uFEFF${TEXT}`, 'utf16le'), Buffer.from(TEXT, 'latin1')]

it('reads a named file in UTF-16 and rejects Latin-1', async () => {
  const dir = await folder({ utf16: UTF16, latin1: LATIN1 })
  expect(await readUserTextFile(join(dir, 'utf16'))).toBe(TEXT)
  await expect(readUserTextFile(join(dir, 'latin1'))).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE' })
})

it('rejects a request body in Latin-1', async () => {
  const server = fastify()
  onTestFinished(async () => await server.close())
  addBodyParsers(server)
  server.post('/', ({ body }) => body)
  const post = async (payload: string | Buffer) =>
    await server.inject({ method: 'POST', url: '/', headers: { 'content-type': 'application/json' }, payload })
  expect((await post(TEXT)).body).toBe(TEXT)
  expect((await post(LATIN1)).json()).toMatchObject({ code: 'NS_E_USAGE' })
})
