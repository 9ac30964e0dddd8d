import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { afterEach, expect, it, onTestFinished, vi } from 'vitest'
import { credentialsOfProfile } from '../../../src/data/sources/aws-profile.ts'
import { systemClock } from '../../../src/node/system-services.ts'
import { Secrets } from '../../../src/service/secrets.ts'
import { ServiceKey } from '../../../src/service/service-key.ts'
import { SECRETS } from '../../../src/service/tables.ts'
import { openRemoteStore } from '../../../src/data/sources/remote-stores.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { folder } from '../../support/folder.ts'
import { openPlainStore } from '../../support/plain-store.ts'
import { startService } from './service.ts'

afterEach(() => void vi.unstubAllEnvs())

it('sends a session token to S3 and to apps, and neither stores nor lists it in the clear', async () => {
  const sent: unknown[] = []
  const { connections, endpoint } = await startService(({ headers }, response) => {
    sent.push(headers['x-amz-security-token'])
    response.writeHead(400).end('<Error><Code>ExpiredToken</Code></Error>')
  })
  const store = await openPlainStore(await folder())
  onTestFinished(async () => await store.close())
  const secrets = new Secrets(store, new ServiceKey(randomBytes(32)), systemClock)
  const sessionToken = 'the-session-token'
  await secrets.set('zoe', { id: 'a', name: '', secretType: 'aws', accessKey: 'k', params: { sessionToken } }, 's')
  expect(JSON.stringify(await SECRETS.get(store, ['zoe', 'aws', 'a']))).not.toContain(sessionToken)
  expect(JSON.stringify(await secrets.list('zoe'))).not.toMatch(/token/i)
  expect(await secrets.variables('zoe', ['a'])).toMatchObject({ A_SESSION_TOKEN: sessionToken })
  const login = await secrets.login('zoe', 'a')
  const bucket = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint, login }, connections)
  await expect(bucket.list(deadline(60_000))).rejects.toMatchObject({ remedy: expect.stringContaining('--profile') })
  expect(sent).toEqual([sessionToken])
})

it('imports profiles with static keys and with a credential process', async () => {
  const keys = {
    Version: 1,
    AccessKeyId: 'k2',
    SecretAccessKey: 's2',
    SessionToken: 't2',
    Expiration: '2999-01-01T00:00:00Z'
  }
  const dir = await folder({
    credentials: '[plain]\r\naws_access_key_id = k\r\naws_secret_access_key = s\r\n',
    config:
      `[profile vault]\ncredential_process = echo '${JSON.stringify(keys)}'\n[profile empty]\nregion = r\n` +
      '[profile plain]\nregion = eu-west-1\nservices = own\n[services own]\ns3 =\n  endpoint_url = https://s3.test\n'
  })
  vi.stubEnv('AWS_CONFIG_FILE', join(dir, 'config')).stubEnv('AWS_SHARED_CREDENTIALS_FILE', join(dir, 'credentials'))
  const params = { region: 'eu-west-1', endpoint: 'https://s3.test' }
  expect(await credentialsOfProfile('plain')).toMatchObject({ accessKeyId: 'k', secretAccessKey: 's', params })
  expect(await credentialsOfProfile('vault')).toMatchObject({
    sessionToken: 't2',
    expiration: new Date(keys.Expiration)
  })
  for (const name of ['empty', 'nope'])
    await expect(credentialsOfProfile(name)).rejects.toMatchObject({ code: 'NS_E_SECRET' })
})
