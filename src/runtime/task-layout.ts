import { extname } from 'node:path/posix'
import type { InputFile, Task } from '../model/task.ts'

/** The folder of the bundle in a sandbox, which is also the working directory. */
export const APP_DIR = '/app'

export const USER_CACHE_DIR = '/cache/user'
export const SHARED_CACHE_DIR = '/cache/shared'

/** Folders in a sandbox, by the variables that name them. */
const SANDBOX_DIRS = {
  SOURCE_DIR: '/source',
  CHUNKS_DIR: '/chunks',
  TASK_DIR: '/task',
  TASK_RESULTS_DIR: '/results',
  OUTPUT_DIR: '/output'
} as const

/** Where a sandbox shows a task its folders, and the environment that tells the task. */
interface TaskLayout {
  readonly inputDir: string
  readonly outputDir: string
  readonly extraFolders: readonly ExtraFolder[]
  readonly env: Readonly<Record<string, string>>
}

/** Files that a task reads beside its input. */
interface ExtraFolder {
  /** the variable that names it */
  readonly name: string
  /** the folder in the sandbox */
  readonly target: string
  /** what the variable holds: the folder, or the one file in it */
  readonly value: string
  readonly files: readonly InputFile[]
}

export function taskLayout(task: Task): TaskLayout {
  const inputDir = SANDBOX_DIRS[task.input.directory]
  const outputDir = SANDBOX_DIRS[task.output]
  const extraFolders = extraFoldersOf(task)
  const env: Record<string, string> = {
    ...SAME_EVERYWHERE,
    ...(task.container === undefined ? ONE_THREAD : threadCounts(task.container.cores)),
    ...task.env,
    [task.input.directory]: inputDir,
    [task.output]: outputDir
  }
  for (const { name, value } of extraFolders) env[name] = value
  return { inputDir, outputDir, extraFolders, env }
}

/** Bytes of all files that a task is given. */
export function inputBytes(task: Task): number {
  let bytes = 0
  for (const file of task.bundle) bytes += file.size
  for (const file of task.input.files) bytes += file.size
  for (const { files } of extraFoldersOf(task)) for (const file of files) bytes += file.size
  return bytes
}

function extraFoldersOf({ extraFiles, extraInputs }: Task): readonly ExtraFolder[] {
  return [
    ...Object.entries(extraFiles ?? {}).map(([name, file]) => ({
      name,
      target: `/extra/${name}`,
      value: `/extra/${name}/${file.path}`,
      files: [file]
    })),
    ...Object.entries(extraInputs ?? {}).map(([name, files]) => ({
      name,
      target: `/extra/${name}`,
      value: `/extra/${name}`,
      files
    }))
  ]
}

/** Equal on every machine, so that equal inputs give equal results. */
const SAME_EVERYWHERE = {
  HOME: '/tmp',
  HOSTNAME: 'nightshift',
  LANG: 'C.UTF-8',
  LC_ALL: 'C.UTF-8',
  PYTHONHASHSEED: '0',
  // the start of 1980: ZIP has no earlier time
  SOURCE_DATE_EPOCH: '315532800',
  TZ: 'UTC'
} as const

/** Numeric libraries read their number of threads here. The sums of floats depend on it. */
const THREADS = [
  'OMP_NUM_THREADS',
  'OPENBLAS_NUM_THREADS',
  'MKL_NUM_THREADS',
  'BLIS_NUM_THREADS',
  'VECLIB_MAXIMUM_THREADS',
  'NUMEXPR_NUM_THREADS',
  'JULIA_NUM_THREADS',
  'RAYON_NUM_THREADS',
  'GOMAXPROCS',
  'PYTHON_CPU_COUNT'
] as const

/** One thread for each core that the app asked for, however many the machine has. */
export function threadCounts(cores = 1): Record<string, string> {
  const threads = String(Math.max(1, Math.floor(cores)))
  return Object.fromEntries(THREADS.map(name => [name, threads]))
}

const ONE_THREAD = threadCounts()

/** Programs to try, in order, by the extension of the entry script. */
const INTERPRETERS: Readonly<Record<string, readonly string[]>> = {
  '.py': ['python3', 'python'],
  '.sh': ['sh'],
  '.js': ['node'],
  '.mjs': ['node'],
  '.rb': ['ruby'],
  '.pl': ['perl']
}

/** Commands that run an entry script, best first. The image's own entrypoint is not used. */
export function entryCommands(entrypoint: string): readonly (readonly string[])[] {
  const path = `${APP_DIR}/${entrypoint}`
  const interpreters = INTERPRETERS[extname(entrypoint).toLowerCase()]
  return interpreters === undefined ? [[path]] : interpreters.map(program => [program, path])
}
