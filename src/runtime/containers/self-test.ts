import { randomUUID } from 'node:crypto'
import type { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { gunzipSync } from 'node:zlib'
import { type Pack, pack } from 'tar-stream'
import { NightshiftError } from '../../model/errors.ts'
import type { ContainerTask, InputFile } from '../../model/task.ts'
import { isAlive } from '../processes.ts'
import { inMemory } from '../self-test.ts'
import type { ReadyImage } from './image-store.ts'
import { type ContainerEngine, ignoreStatus } from './engine.ts'

const REPOSITORY = 'localhost/nightshift/self-test'

/** The self-test needs no network or GPUs. */
export const SELF_TEST_CONTAINER: ContainerTask = {
  image: { reference: 'nightshift/self-test', config: { sha256: '', size: 0 }, layers: [], architecture: '' },
  network: 'none',
  gpus: []
}

/** Diagnoses of the self-test program's exit codes. */
export const SELF_TEST_HINTS: Readonly<Record<number, string>> = {
  11:
    ": the task's directory is not visible in the container; " +
    'the engine must run on this machine and see the data directory',
  12:
    ": the results directory cannot be written by the container's user; " +
    'engines that remap users (userns-remap) are not supported'
}

/** Imports an empty image for one self-test. The caller must remove it. */
export async function importEmptyImage(
  engine: ContainerEngine,
  mark: string
): Promise<ReadyImage & { readonly remove: () => Promise<void> }> {
  const reply = await engine.api.importImage(emptyRootFs() as unknown as NodeJS.ReadableStream, {
    repo: REPOSITORY,
    tag: `${mark}.${randomUUID()}`
  })
  const text = (await buffer(reply as Readable)).toString('utf8')
  const id = /sha256:[0-9a-f]{64}/.exec(text)?.[0]
  if (id === undefined)
    throw new NightshiftError('NS_E_PLATFORM', `the engine could not make the self-test's image: ${text.slice(0, 500)}`)
  return { id, volumes: [], remove: async () => await removeImage(engine, id) }
}

async function removeImage(engine: ContainerEngine, name: string): Promise<void> {
  await engine.api.getImage(name).remove({ force: true }).catch(ignoreStatus(404))
}

/** Removes the images of self-tests whose node was killed. */
export async function removeStaleSelfTestImages(engine: ContainerEngine): Promise<void> {
  const images = await engine.api.listImages({ filters: JSON.stringify({ reference: [REPOSITORY] }) })
  for (const tag of images.flatMap(({ RepoTags }) => RepoTags ?? [])) {
    const mark = tag.slice(tag.lastIndexOf(':') + 1).split('.')[0] ?? ''
    if (!tag.includes('nightshift/self-test:') || isAlive(mark)) continue
    await removeImage(engine, tag)
  }
}

function emptyRootFs(): Pack {
  const tar = pack()
  tar.entry({ name: 'etc/', type: 'directory', mode: 0o755, mtime: new Date(0) })
  tar.finalize()
  return tar
}

/** Copies its input without a C library; the source is test/runtime/fixtures/copy.c. */
const PROGRAMS: Readonly<Record<string, string>> = {
  x64: 'H4sIAAAAAAACA6t39XFjYmRkgAEmBjsGEG8DgwOY7wAVV2CCKwGKWQDVOTCwMbCC1bKD1UMATB+MloEabaAINQeqLvBpSQobA/FAAEo77gQ51tXwgGO4q+ElxzCP48fn/P//36fzhE/nIcfQfesZHRgcQ0KD+Vkddy0BqvTodFH5sW8fUBSoZJcj0Bf8rB7NNSo/GDw7D1aKAs3YYQM0dj83kPDpPAY0hJ/Vt/VkpYjhJbgcDwPInGtAI/c8EAQavxfkmt0gKcd9IO857ucFkoZvPbqB5gJ1+XQ+8+h84dP5ip/Vs/OAR+uBSj6Pzhs+nf89Ot95dL56LVgqCFQFFjoOsxOs7YNP53mgZrCAp+WBkjVgVfv5YPa/nq1fklicrZ+SWJKol5SZx6BflFpcmlNSrJ+cX1DJ4O7sbKWg4ZKalJmYp2BopGekZ6BraKKdkppkaFRqqAkVYmDQK84oLikqSUxi0CtJrShh0CvKB5nIoJdUXMygl5yfm5uaV8JAHQAKV1AYsWGkDwj4j6aeEY0vCBUzgvJB8QuhIXxZHPphtCQQcwAxM5QPikAQOMOIlrAYUNMnDMhBzTJAE4fpVydgPyOS3cjgMwH9MAAA5Qx4uKADAAA=',
  arm64:
    'H4sIAAAAAAACA6VSvUvDQBR/l9Qk0II6qYjWj6UOXm3pIE4pfg4OKu6aakTRttKcUF0M6uRk/QscSycnXR0dnIqjgwqtggi6ddF4l1xqOUUFHxzvvd/He5dwu+PTExJC4IcE58C6U9DdXue4LtUlFBumOh1UUFyt6uq98H11Px89E/YKjetmK2RZgb9HC8+aapcXQ/YxnXYkgV3uPVEKMs20v2ZYVYZS741SYJq+Kbu8n/C4CsWrUDsrBqkfMcwuM7/vrXDO/oY7oJ9DT+FWVkp3cqD0qDJ+r84/0NlhgNdDCebZjJOGGYy/lZtc372sljTtc64D8LT45rieC8FTcZy25LvHPdM6SgxrPbpsEAOn1jIQzZnW1gaxokvZze3G/4N25iCQ70adobCLtdNz9e44Nc5Pjo6O9ETGzNSakemJxXEcDw3GEgO8BMDWqkVyxEgBJmaeAM5l2VLA5urCSs5Im4BTlgV4KZtOmxkC/40guzM9ypf340VN0AeEvpX747wvIp1nr+8S9EjIHbz2n/cl919yQUTwa0LfzzG5/lCTbnpBwsMV9voR4diQgPv+8C/3R427G6KZf1AMft7/ATq923EABAAA'
}

/** @throws NS_E_PLATFORM on an architecture without a program */
export function selfTestProgram(arch: string = process.arch): InputFile {
  const program = PROGRAMS[arch]
  if (program === undefined)
    throw new NightshiftError(
      'NS_E_PLATFORM',
      `containers are not supported on ${arch} machines yet: there is no self-test program for them`
    )
  return inMemory('copy', gunzipSync(Buffer.from(program, 'base64')))
}
