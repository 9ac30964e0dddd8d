import { spawnSync } from 'node:child_process'
import { expect, it } from 'vitest'
import { secretVariablesOf, secretUsedIn, withPlaceholders } from '../../src/commands/shared/secrets.ts'

it('tells secrets from other variables', () => {
  const secrets = {
    ...{ AWS_SECRET_ACCESS_KEY: 'a', PGPASSWORD: 'a', hf_token: 'a', MYSQL_PWD: 'a', TOKEN2: 'a', SLACK_WEBHOOK: 'a' },
    ...{ DATABASE_URL: 'postgres://me:word@example.org/db', REDIS: 'redis://:word@example.org' }
  }
  const others = {
    ...{ PWD: '/', OLDPWD: '/', PATH: '/', KEYBOARD: 'us', MAX_TOKENS: '9', TOKENIZERS_PARALLELISM: 'false' },
    ...{ SSH_AUTH_SOCK: '/a', TOKEN_FILE: '/a', EMPTY_TOKEN: '', SERVER: 'https://me@example.org:8000/a@b' }
  }
  expect(secretVariablesOf({ env: { ...secrets, ...others } })).toEqual(secrets)
})

it.each([
  '[ -n "$TOKEN" ]',
  '[ -n $TOKEN ]',
  'test ! -z "${TOKEN:-}" ;',
  '[[ -v TOKEN ]]',
  '[ "$TOKEN" ]',
  '[ "${TOKEN:+set}" = set ]'
])('takes %s for a test of presence, which the placeholder passes', code => {
  const spec = { name: 'test', cwd: '/', env: { TOKEN: 'real' } }
  const { env } = withPlaceholders(spec, spec.env)
  expect([secretUsedIn(Buffer.from(code), ['TOKEN']), spawnSync('/bin/bash', ['-c', code], { env }).status]).toEqual([
    undefined,
    0
  ])
})

it.each([
  ['[ -n "$TOKEN" ] && echo $TOKEN', 'TOKEN'],
  ['[ "$TOKEN" = x ]', 'TOKEN'],
  ['os.environ["TOKEN"]', 'TOKEN'],
  ['\0TOKEN\0', 'TOKEN'],
  ['MAX_TOKEN TOKENS', undefined]
])('finds a use in %j', (code, used) => expect(secretUsedIn(Buffer.from(code), ['TOKEN'])).toBe(used))
