import type { CommandJobSpec, CommandSpec } from '../../model/command.ts'
import { errorMessage } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import type { PythonRequest, SnapshotEntry } from '../../protocol/commands.ts'
import type { ProjectFiles } from './project-files.ts'

/** The Python environment of a command job. Nothing is examined until another machine wants to take part. */
export class JobPython {
  /** known after `describe`; undefined if the job does not use Python */
  request: PythonRequest | undefined
  readonly #spec: CommandJobSpec
  readonly #files: ProjectFiles
  readonly #commands: Pick<CommandSpec, 'argv' | 'files'>[] = []
  readonly #ended = new AbortController()
  #describing: Promise<string | undefined> | undefined

  constructor(spec: CommandJobSpec, files: ProjectFiles) {
    this.#spec = spec
    this.#files = files
    if (spec.persistent !== undefined) this.#commands.push({ argv: spec.persistent.argv })
  }

  observe(commands: readonly CommandSpec[]): void {
    for (const { argv, files } of commands.slice(0, LIMITS.pythonScannedCommands - this.#commands.length))
      this.#commands.push({ argv, files })
  }

  /** Resolves with the reason if other machines cannot have the environment. */
  async describe(snapshot: readonly SnapshotEntry[]): Promise<string | undefined> {
    return await (this.#describing ??= this.#describe(snapshot).then(() => undefined, errorMessage))
  }

  close(): void {
    this.#ended.abort()
  }

  async #describe(snapshot: readonly SnapshotEntry[]): Promise<void> {
    const { describePython } = await import('../python-env/request.ts')
    const paths = snapshot.map(({ path }) => path)
    const request = await describePython(this.#spec, this.#commands, paths, this.#ended.signal)
    // The sources of an editable install are a project like any other.
    this.request = request && { ...request, files: request.files.filter(({ path }) => !this.#files.withholds(path)) }
    const { files = [], buildProducts = [], archives = [], originals = [] } = this.request ?? {}
    for (const entry of [...files, ...buildProducts, ...archives, ...originals.flatMap(original => original.files)])
      if (entry.kind === 'file') this.#files.share(entry.key, entry.path)
  }
}
