import { basename, resolve } from 'node:path'
import { LOCAL_IMAGE_PREFIX, readRecipe } from '../../runtime/images/recipes/recipe.ts'
import { Argument, type Command, Option } from 'commander'
import { findCoordinator, ifCoordinatorRunning, noteRemoteCoordinator } from '../../sdk/client/connect.ts'
import { type BlockDirectory, readBlock } from '../../data/blocks/block-directory.ts'
import { scaffoldBlock } from '../../data/blocks/scaffold.ts'
import { builtinEngines } from '../../data/engines/engines.ts'
import type { BlockKind, EngineData, EnginePart, Platform } from '../../model/block.ts'
import { requirementWarnings } from '../../model/device-requirements.ts'
import { NightshiftError } from '../../model/errors.ts'
import { counted } from '../../model/labels.ts'
import { deadline } from '../../util/deadline.ts'
import { readUserTextFile } from '../../fs/read-text.ts'
import { readBlockDir, refersToBlockDir } from '../../sdk/jobs/block-name.ts'
import {
  addCommand,
  ALLOW_PROCESS_ISOLATION,
  coordinatorCommands,
  integerInRange,
  parseNonNegativeNumber,
  repeatable,
  type Run,
  withCoordinator,
  overwriteOption
} from '../options.ts'
import { type CommandOptions, type OutCommand, printResult, printRows, say } from '../output.ts'
import { pullBlock } from '../../sdk/pull-block.ts'
import { untilInterrupted } from '../wait-controller.ts'
import { promptChoice } from '../prompt.ts'
import { TERMINAL } from '../terminal.ts'
import type { TestCommand } from './app-test.ts'
import { recordApproval } from '../../sdk/approval/store.ts'
import { requireApproval } from '../../sdk/approval/approve.ts'
import { blockCapabilities } from '../../sdk/approval/capabilities.ts'
import type { PushOptions } from '../../sdk/push-block.ts'
import { describeChecker } from '../../model/checker-config.ts'
import { quoted } from '../../model/shell-word.ts'

/** `app` commands work on apps, `engine` commands on partitioners and assemblers. */
type Noun = 'app' | 'engine'

const ENGINE_TYPES = ['partitioner', 'assembler'] as const
const PARTS: readonly EnginePart[] = ['tables', 'images', 'languages']

/** Defines the commands of `app` or `engine`; most are the same. */
export function define(group: Command, run: Run): void {
  const noun = group.name() as Noun
  const isApp = noun === 'app'
  const forNoun = (action: (noun: Noun, ...args: never[]) => Promise<void>) => run(action.bind(undefined, noun))
  const create = addCommand(group, 'new <dir>', `scaffold a runnable ${isApp ? 'app' : 'engine'}`)
    .addOption(
      new Option('--platform <platform>', 'execution platform')
        .choices(['python-wasm', 'docker', 'host'])
        .default('python-wasm')
    )
    .action(forNoun(createBlock))
  if (isApp)
    create
      .option('--like <example>', 'start from an example; see "nightshift example list"')
      .option('--gpu', 'with --like: take the variant of the example that runs on a GPU')
      .option('--requirements <file>', 'Python requirements to build into a container image')
  else {
    addCommand(group, 'install', 'install optional dependencies of the built-in engines')
      .addArgument(new Argument('<part>', 'tables: DuckDB; images: sharp; languages: Whisper').choices(PARTS))
      .action(run(install))
    create.addOption(new Option('--type <type>', 'engine type; default: prompt').choices(ENGINE_TYPES))
  }
  addCommand(group, 'validate <dir>', 'validate a directory without running it').action(forNoun(validate))
  const tested = isApp ? 'test <dir>' : 'test <dir|name>'
  const test = withCoordinator(addCommand(group, tested, 'run it locally in the sandbox and show logs and results'))
    .option(
      '--input <file|dir|->',
      isApp ? 'the chunk; default its example/data.bin, if it has one' : 'the input files'
    )
    .option('--repeat <n>', 'run N times and check that the results agree', integerInRange(1, 100), 1)
    .option('--param <key=value>', 'a parameter, repeatable', repeatable)
    .option('--out <dir>', 'save the output to this directory')
    .addOption(overwriteOption())
    .option('--allow-wasm', 'allow python-wasm for a block on a stock python image')
    .option(...ALLOW_PROCESS_ISOLATION)
    .option('--timeout <s>', 'timeout; default: 300, or the task timeout of the --chunk job', parseNonNegativeNumber)
    .option('--memory <mib>', 'memory limit; default: 512, or the manifest minimum if higher', parseNonNegativeNumber)
  test.option(
    '--asset <slot=source>',
    'an asset, a ./directory or hf:OWNER/NAME as $ASSETS_DIR/SLOT; repeatable',
    repeatable
  )
  if (isApp) test.option('--chunk <job/n>', 'replay this chunk of a job, with the same input and parameters')
  // Imported lazily, because it loads every sandbox.
  test.action(
    run(async (dir: string, command: TestCommand) =>
      !isApp && builtinEngines.get(dir).length > 0 && !(await refersToBlockDir(TERMINAL, dir))
        ? (await import('./partitioner-test.ts')).testPartitioner(dir, command)
        : (await import('./app-test.ts')).testBlock(dir, command)
    )
  )
  const command = coordinatorCommands(group)
  const pushed = command('push <dir>', 'register it under name@version')
    .option('--force', 'overwrite an existing version')
    .option('--hidden', 'also send hidden files to untrusted workers')
    .option('--no-hidden', 'leave them out instead')
    .action(forNoun(push))
  if (isApp) pushed.option('--no-self-test', 'skip the determinism check (three runs of its example)')
  command('list', `list available ${noun}s`).action(forNoun(list))
  command('get <tag>', 'show details').action(forNoun(get))
  command('status <tag>', 'show whether it is active').action(forNoun(showStatus))
  command('pull <tag>', 'download it into a new directory')
    .option('--out <dir>', 'default: its name')
    .action(forNoun(pull))
  for (const [verb, description, change, outcome] of CHANGES)
    command(`${verb} <tag>`, description).action(
      run(async (name: string, { data, output }: CommandOptions) => {
        const client = await findCoordinator(data)
        const { tag } = await client.blocks.get(name)
        await client.post(`/v1/dev/${noun}s/${encodeURIComponent(tag)}/${verb}`)
        printResult(output, { tag, ...change }, `${tag} ${outcome}`)
      })
    )
  command('delete <tag>', 'delete it; running jobs are unaffected').action(forNoun(remove))
}

/** State changes of a registered block, with their confirmation messages. */
const CHANGES: readonly (readonly [verb: string, description: string, change: object, outcome: string])[] = [
  ['activate', 'let jobs use it', { active: true }, 'is active'],
  ['deactivate', 'prevent jobs from using it', { active: false }, 'is inactive'],
  ['publish', 'let all users of the coordinator use it', { isPublic: true }, 'is public'],
  ['unpublish', 'make it private again', { isPublic: false }, 'is private']
]

interface NewCommand extends CommandOptions {
  readonly like?: string
  readonly gpu?: boolean
  readonly requirements?: string
  readonly type?: 'partitioner' | 'assembler'
  readonly platform: Platform
}

async function createBlock(noun: Noun, dir: string, command: NewCommand): Promise<void> {
  if (command.like !== undefined) {
    await createLike(command.like, dir, command)
    return
  }
  if (command.gpu === true)
    throw new NightshiftError('NS_E_USAGE', '--gpu chooses a variant of an example', {
      remedy: 'add --like EXAMPLE, or set "gpu" under "device_requirements" in the new manifest.json'
    })
  const kind = noun === 'app' ? 'app' : (command.type ?? (await promptChoice('Type of engine?', ENGINE_TYPES)))
  if (kind === undefined)
    throw new NightshiftError('NS_E_USAGE', 'the kind of engine is missing', {
      remedy: 'add --type partitioner or --type assembler'
    })
  const name = basename(resolve(dir))
  const { requirements } = command
  const files =
    requirements === undefined
      ? await scaffoldBlock(kind, dir, { name, platform: command.platform })
      : await scaffoldBlock(kind, dir, { name, requirements: await readUserTextFile(requirements) })
  await recordApproval(dir)
  printResult(
    command.output,
    { name, dir, files },
    `made ${dir}:`,
    ...files.map(file => `  ${file}`),
    kind === 'app' && `next: nightshift app test ${quoted(dir)} --input FILE`
  )
}

const INSTALL_TIMEOUT_MS = 15 * 60_000

async function install(part: EnginePart, command: CommandOptions): Promise<void> {
  const { ENGINE_PARTS, installPart } = await import('../../data/engines/optional-dependencies.ts')
  const { name, version } = ENGINE_PARTS[part]
  say(`installing ${name} ${version} with npm`)
  const folder = await installPart(part, deadline(INSTALL_TIMEOUT_MS))
  const engines = builtinEngines
    .list()
    .flatMap(engine => ('program' in engine && engine.program.part === part ? [engine.name] : []))
  printResult(command.output, { part, package: `${name}@${version}`, folder, engines }, `ready: ${engines.join(', ')}`)
}

async function createLike(name: string, dir: string, command: NewCommand): Promise<void> {
  const { copyExample, findExample } = await import('../../sdk/examples/catalog.ts')
  const dropped = await copyExample(TERMINAL, await findExample(name, command), dir, new AbortController().signal)
  await recordApproval(dir)
  const { block } = await readBlock(dir)
  printResult(
    command.output,
    { name: block.manifest.name, dir, like: name },
    `made ${dir} like the example ${name}; its README.md says what it takes`,
    dropped.length > 0 &&
      `left off, as they describe the example's script: ${dropped.join(', ')}; ` +
        'set them in manifest.json if they hold for yours (docs/apps.md)',
    `next: nightshift job run --app ${quoted(dir)} --input FILES --out result --local-cluster 2`
  )
}

async function validate(noun: Noun, dir: string, command: CommandOptions): Promise<void> {
  const { block } = await readDirectory(noun, dir)
  const { name, version, type, platform, entrypoint, platform_config: config } = block.manifest
  if (config.container?.startsWith(LOCAL_IMAGE_PREFIX) === true) await readRecipe(dir)
  const files = counted(block.files.length, 'file')
  const valid = `${name}@${version} is a valid ${type}: ${entrypoint} on ${platform}, ${files}`
  const checker = describeChecker(block.manifest)
  printResult(command.output, block, checker === undefined ? valid : `${valid}; ${checker}`)
}

async function readDirectory(noun: Noun, dir: string): Promise<BlockDirectory> {
  const blockDir = await readBlockDir(TERMINAL, dir)
  const { type } = blockDir.block.manifest
  if (nounOf(type) !== noun)
    throw new NightshiftError('NS_E_BLOCK_INVALID', `${dir} is of type "${type}"`, {
      remedy: `use "nightshift ${nounOf(type)} …"`
    })
  for (const text of requirementWarnings(blockDir.block.manifest)) say(`warning: ${text}`)
  return blockDir
}

function nounOf(kind: BlockKind): Noun {
  return kind === 'app' ? 'app' : 'engine'
}

async function push(noun: Noun, dir: string, command: CommandOptions & PushOptions): Promise<void> {
  const read = await readDirectory(noun, dir)
  await requireApproval(TERMINAL, read.dir, blockCapabilities(read.block))
  const client = await findCoordinator(command.data)
  noteRemoteCoordinator(TERMINAL, client)
  const { pushBlockDir } = await import('../../sdk/push-block.ts')
  const { tag, hash, isTemplateStored, templateId: id } = await pushBlockDir(TERMINAL, client, read, dir, command)
  if (id !== undefined && !isTemplateStored)
    say(
      `warning: the template ${id} stays as it is, as it did not come with this ${noun}; ` +
        'choose another id in template.json, or delete the stored one'
    )
  const template = isTemplateStored ? `, with the template ${id ?? ''}` : ''
  printResult(command.output, { tag, hash }, `pushed ${tag}${template}; jobs may use it by that name`)
}

async function list(noun: Noun, command: CommandOptions): Promise<void> {
  if (noun === 'app') {
    printRows(command.output, 'apps', await (await findCoordinator(command.data)).blocks.list('apps'), {
      tag: row => row.tag,
      kind: row => row.kind,
      platform: row => row.platform,
      state: stateOf,
      description: row => row.description.slice(0, 80)
    })
    return
  }
  const engines = builtinEngines
    .list()
    .map(({ name, kind, data, summary }) => ({
      tag: name,
      kind,
      data,
      platform: 'built in',
      active: true,
      description: summary
    }))
  // Built-in engines are listed even without a coordinator.
  const own =
    (await ifCoordinatorRunning(
      findCoordinator(command.data).then(async ({ blocks }) => await blocks.list('engines'))
    )) ?? []
  const rows = [...engines, ...own.map(block => ({ ...block, data: 'pushed' as const }))]
  rows.sort((a, b) => DATA_ORDER.indexOf(a.data) - DATA_ORDER.indexOf(b.data) || b.kind.localeCompare(a.kind))
  printRows(command.output, 'engines', rows, {
    for: row => row.data,
    kind: row => row.kind,
    tag: row => row.tag,
    description: row => (row.active ? row.description.slice(0, 80) : `(inactive) ${row.description.slice(0, 69)}`)
  })
  say('nightshift engine get NAME shows the parameters of one, with an example')
}

const DATA_ORDER: readonly (EngineData | 'pushed')[] = [
  'any data',
  'tables',
  'text',
  'images',
  'audio',
  'video',
  'pushed'
]

async function get(noun: Noun, tag: string, command: CommandOptions): Promise<void> {
  const engines = noun === 'app' ? [] : builtinEngines.get(tag)
  if (engines.length > 0) {
    printResult(
      command.output,
      engines.map(({ kind, name, summary, help, paramsSchema }) => ({ kind, name, summary, help, paramsSchema })),
      ...engines.map(({ kind, name, summary, help }) => `${name} (${kind}, built in): ${summary}\n\n${help}\n`)
    )
    return
  }
  const found = await (await findCoordinator(command.data)).blocks.get(tag)
  const { manifest, files, hash } = found.block
  printResult(
    command.output,
    found,
    `${found.tag} (${manifest.type}, ${stateOf(found)}): ${manifest.description}`,
    `  runs ${manifest.entrypoint} on ${manifest.platform}; ${counted(files.length, 'file')}; sha256:${hash}`
  )
}

async function showStatus(noun: Noun, tag: string, { data, output }: CommandOptions): Promise<void> {
  const client = await findCoordinator(data)
  const { status } = await client.get<{ readonly status: string }>(`/v1/dev/${noun}s/${encodeURIComponent(tag)}/status`)
  printResult(output, { tag, status }, `${tag} is ${status}`)
}

async function pull(noun: Noun, tag: string, { data, output, out }: OutCommand): Promise<void> {
  const signal = untilInterrupted()
  const client = (await findCoordinator(data)).within(signal)
  const pulled = await pullBlock(client, tag, { noun, out, frontend: TERMINAL, signal })
  printResult(output, pulled, `pulled ${pulled.tag} into ${pulled.dir}`)
}

async function remove(noun: Noun, name: string, command: CommandOptions): Promise<void> {
  const { blocks } = await findCoordinator(command.data)
  const { tag } = await blocks.get(name)
  await blocks.delete(`${noun}s`, tag)
  printResult(command.output, { deleted: tag }, `${tag} is deleted`)
}

function stateOf({ active }: { readonly active: boolean }): string {
  return active ? 'active' : 'inactive'
}
