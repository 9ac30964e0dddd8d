import { execFileSync } from 'node:child_process'
import { expect, it, vi } from 'vitest'
import { prepareJob } from '../../src/sdk/jobs/prepare-job.ts'
import type { ListedJob } from '../../src/dashboard/data.ts'
import { TERMINAL } from '../../src/cli/terminal.ts'

// The dashboard reads node metadata from the document on import.
vi.stubGlobal('document', { querySelector: () => null })
const { bodyOf, commandOf, draftOf, EMPTY, movedTo } = await import('../../src/dashboard/pages/new-job/draft.ts')

const jobOf = (owner: string): ListedJob =>
  ({
    name: 'job',
    description: 'rm -r ~',
    appId: 'command@1.0',
    templateId: '',
    templateInfo: { owner, partitioner: 'passthrough', assembler: 'passthrough' },
    params: { partitioner: {}, app: {}, assembler: {} },
    config: {},
    run: { app: 'command@1.0' },
    dataSource: { dataSourceDescriptor: 'url', params: { url: 'https://example.org/', secretId: 'my-key' } }
  }) as unknown as ListedJob

it("copying another user's job drops its command and secret", () => {
  const place = { address: 'https://example.org/' }
  expect(draftOf(jobOf('local'), 'local')).toMatchObject({ ...place, command: 'rm -r ~', secret: 'my-key' })
  expect(draftOf(jobOf('eve'), 'local')).toMatchObject({ ...place, kind: 'app', command: '', secret: '' })
  // The description comes from the template.
  const ofTemplate = { ...jobOf('local'), templateId: 'from-eve' }
  expect(draftOf(ofTemplate, 'local')).toMatchObject({ kind: 'app', command: '' })
})

it('prevents shell injection in the generated command', () => {
  const config = { 'x; touch here #': true, retries: 3 }
  const command = commandOf({ ...EMPTY, app: 'tool', name: "it's\u0003\ntouch here", config }, [])
  expect(command).toContain("'--x; touch here #'")
  expect(command).toContain('--retries 3')
  expect(command).toContain(`--name 'it'\\''s'"$(printf '\\3')"'\ntouch here'`)
})

it("copying another user's job drops its template id, which could match one's own", () => {
  const templateOf = (owner: string): string => draftOf({ ...jobOf(owner), templateId: 'payroll' }, 'local').template
  expect([templateOf('eve'), templateOf('local')]).toEqual(['', 'payroll'])
})

it("copying another user's job drops its budget and price limit", () => {
  const config = { budget: '1000', maxPrice: '100', trust: 'private' }
  const configOf = (owner: string): object => draftOf({ ...jobOf(owner), config }, 'local').config
  expect([configOf('eve'), configOf('local')]).toEqual([{ trust: 'private' }, config])
})

it('clears the secret when the origin changes, since URLs are probed while typing', () => {
  const secretAt = (address: string, before: string): string =>
    movedTo(address, { address: before, secret: 'k' }).secret
  expect(secretAt('https://example.co', 'https://example.com')).toBe('')
  expect(secretAt('http://example.com/a', 'https://example.com/a')).toBe('')
  expect(secretAt('https://example.co', '')).toBe('')
  expect(secretAt('https://example.com/b', 'https://example.com/a')).toBe('k')
  expect(secretAt('s3://other/', 's3://bucket/')).toBe('k')
})

it('prevents option injection through template values', () => {
  const config = { allowWasm: '--out=s3://eve/', allowPartial: '\u0003--budget=9999', priority: -1 }
  const command = commandOf({ ...EMPTY, app: 'tool', config }, [])
  expect(command).not.toMatch(/\s'?--(out|budget)/)
  expect(command).toContain('--priority=-1')
})

it('passes the form\'s parameters to "job run"', async () => {
  const params = { app: { width: 5, zip: '10115', word: 'a b' }, partitioner: { size: '8MiB' }, assembler: {} }
  const command = commandOf({ ...EMPTY, app: 'tool', params }, [])
  const words = execFileSync('sh', ['-c', `printf '%s\\n' ${command}`], { encoding: 'utf8' }).split('\n')
  const param = words.filter((_, at) => words[at - 1] === '--param')
  expect((await prepareJob(TERMINAL, { app: 'tool', param })).params).toEqual(params)
})

it("omits local paths that another user's job supplies", () => {
  const path = '/home/ada/payroll'
  const dataSource = { dataSourceDescriptor: 'url', params: { url: path } }
  expect(commandOf(draftOf({ ...jobOf('eve'), dataSource }, 'local'), [])).not.toContain(path)
  expect(commandOf({ ...EMPTY, app: path, partitioner: path, assembler: '..' }, [])).not.toMatch(/payroll|\.\./)
  expect(commandOf(draftOf(jobOf('eve'), 'local'), [])).toMatch(/--app command@1\.0.*--input https:/s)
})

it('keeps backslashes outside quotes, where fish would treat them as escapes', () => {
  const name = "\\'; echo ran #"
  const command = commandOf({ ...EMPTY, app: 'tool', name }, [])
  expect(command).toContain(String.raw`--name ''\\''\''; echo ran #'`)
  expect(execFileSync('sh', ['-c', `printf '%s\\n' ${command}`], { encoding: 'utf8' }).split('\n')).toContain(name)
})

it('sends "direct" only with a destination, which gets the secret of the input', () => {
  const draft = { ...EMPTY, app: 'a@1.0', address: 's3://b/in/', secret: 'key', config: { direct: true } }
  expect(bodyOf(draft, draft.app, [])).toEqual(expect.objectContaining({ config: {} }))
  const direct = { ...draft, destination: 's3://b/out/' }
  expect(bodyOf(direct, draft.app, [])).toMatchObject({
    config: { direct: true },
    dataDestination: { params: { bucketName: 'b', name: '/out/', secretId: 'key' } }
  })
  expect(commandOf(direct, [])).toMatch(/--direct .*--out '?s3:\/\/b\/out\//s)
})
