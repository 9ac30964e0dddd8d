import { execFileSync } from 'node:child_process'
import { expect, it, vi } from 'vitest'
import { prepareJob } from '../../src/sdk/jobs/prepare-job.ts'
import type { ListedJob } from '../../src/dashboard/data.ts'
import { TERMINAL } from '../../src/cli/terminal.ts'

// the page reads there which node serves it
vi.stubGlobal('document', { querySelector: () => null })
const { commandOf, draftOf, EMPTY, movedTo } = await import('../../src/dashboard/pages/new-job/draft.ts')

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

it("what another user wrote becomes no command of the owner's, and is shown no key of theirs", () => {
  const place = { address: 'https://example.org/' }
  expect(draftOf(jobOf('local'), 'local')).toMatchObject({ ...place, command: 'rm -r ~', secret: 'my-key' })
  expect(draftOf(jobOf('eve'), 'local')).toMatchObject({ ...place, kind: 'app', command: '', secret: '' })
  // its description is what the template says
  const ofTemplate = { ...jobOf('local'), templateId: 'from-eve' }
  expect(draftOf(ofTemplate, 'local')).toMatchObject({ kind: 'app', command: '' })
})

it('what a template or a job of another user says runs nothing where its command is pasted', () => {
  const config = { 'x; touch here #': true, retries: 3 }
  const command = commandOf({ ...EMPTY, app: 'tool', name: "it's\u0003\ntouch here", config }, [])
  expect(command).toContain("'--x; touch here #'")
  expect(command).toContain('--retries 3')
  expect(command).toContain("--name 'it'\\''s\ntouch here'")
})

it("a job like another user's names no template: its id could mean one's own, and give their app its data", () => {
  const templateOf = (owner: string): string => draftOf({ ...jobOf(owner), templateId: 'payroll' }, 'local').template
  expect([templateOf('eve'), templateOf('local')]).toEqual(['', 'payroll'])
})

it("a job like another user's has none of their prices, which a worker of theirs could then ask", () => {
  const config = { budget: '1000', maxPrice: '100', trust: 'private' }
  const configOf = (owner: string): object => draftOf({ ...jobOf(owner), config }, 'local').config
  expect([configOf('eve'), configOf('local')]).toEqual([{ trust: 'private' }, config])
})

it('a key stays with its web server: an address is tried while it is typed, also with half of a name', () => {
  const secretAt = (address: string, before: string): string =>
    movedTo(address, { address: before, secret: 'k' }).secret
  expect(secretAt('https://example.co', 'https://example.com')).toBe('')
  expect(secretAt('http://example.com/a', 'https://example.com/a')).toBe('')
  expect(secretAt('https://example.co', '')).toBe('')
  expect(secretAt('https://example.com/b', 'https://example.com/a')).toBe('k')
  expect(secretAt('s3://other/', 's3://bucket/')).toBe('k')
})

it("a value in another user's template becomes no option of the command, which could send results to them", () => {
  const config = { allowWasm: '--out=s3://eve/', allowPartial: '\u0003--budget=9999', priority: -1 }
  const command = commandOf({ ...EMPTY, app: 'tool', config }, [])
  expect(command).not.toMatch(/\s'?--(out|budget)/)
  expect(command).toContain('--priority=-1')
})

it('the command gives "job run" the parameters of the page', async () => {
  const params = { app: { width: 5, zip: '10115', word: 'a b' }, partitioner: { size: '8MiB' }, assembler: {} }
  const command = commandOf({ ...EMPTY, app: 'tool', params }, [])
  const words = execFileSync('sh', ['-c', `printf '%s\\n' ${command}`], { encoding: 'utf8' }).split('\n')
  const param = words.filter((_, at) => words[at - 1] === '--param')
  expect((await prepareJob(TERMINAL, { app: 'tool', param })).params).toEqual(params)
})

it("the command for a job like another user's names no file or folder of this machine, which it would send", () => {
  const path = '/home/ada/payroll'
  const dataSource = { dataSourceDescriptor: 'url', params: { url: path } }
  expect(commandOf(draftOf({ ...jobOf('eve'), dataSource }, 'local'), [])).not.toContain(path)
  expect(commandOf({ ...EMPTY, app: path, partitioner: path, assembler: '..' }, [])).not.toMatch(/payroll|\.\./)
  expect(commandOf(draftOf(jobOf('eve'), 'local'), [])).toMatch(/--app command@1\.0.*--input https:/s)
})

it('no backslash stands within quotes: in fish it would keep them open, and the text after it would run', () => {
  const name = "\\'; echo ran #"
  const command = commandOf({ ...EMPTY, app: 'tool', name }, [])
  expect(command).toContain(String.raw`--name ''\\''\''; echo ran #'`)
  expect(execFileSync('sh', ['-c', `printf '%s\\n' ${command}`], { encoding: 'utf8' }).split('\n')).toContain(name)
})
