import { dirname } from 'node:path'
import { isInstalledPath } from '../../../../protocol/caller-files.ts'
import type { CallerSource } from '../source.ts'
import type { CallerNode, CallerTree } from '../tree.ts'
import { DirectoryPrefetch } from './directory.ts'
import { InputPrefetch } from './inputs.ts'
import { PackagePrefetch } from './packages.ts'

/** Guesses from one job's reads which other files it will read, and fetches them into the worker's cache. */
export class Prefetcher {
  readonly inputs: InputPrefetch
  readonly #source: CallerSource
  readonly #tree: CallerTree
  readonly #directories = new WeakMap<CallerNode, DirectoryPrefetch>()
  readonly #packages: PackagePrefetch

  constructor(source: CallerSource, tree: CallerTree) {
    this.#source = source
    this.#tree = tree
    this.#packages = new PackagePrefetch(source, tree)
    this.inputs = new InputPrefetch(source, tree)
  }

  recordFirstRead(node: CallerNode): void {
    // A command that needs a file meets the same error, and reports it.
    this.#follow(node).catch(() => undefined)
  }

  async #follow(node: CallerNode): Promise<void> {
    const directory = this.#tree.known(dirname(node.path))
    // The neighbours of a command's input belong to other commands, which may run on other machines.
    if (directory === undefined || this.inputs.isNamed(node.path)) return
    if (isInstalledPath(node.path)) return await this.#packages.follow(directory, node)
    const prefetch = this.#directories.getOrInsertComputed(
      directory,
      () => new DirectoryPrefetch(this.#source, this.#tree, directory)
    )
    await prefetch.follow(node)
  }
}
