import { dirname, resolve } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { tryLstat } from '../../fs/entries.ts'
import { checkOwner, makeDirectory } from '../../fs/ownership.ts'
import { saveToUserPath } from '../../fs/replace-file.ts'
import { RootedDir } from '../../fs/rooted-dir.ts'
import { symlinkRedirectError } from '../../fs/symlink-exposure.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { isHidden } from '../../model/paths.ts'
import { decodeText } from '../../util/decode-text.ts'
import type { JobClient } from './jobs-api.ts'
import { verifiedContent } from '../../util/verified-content.ts'

/** A file of a job's output. Its content is checked against `sha256`. */
export class ResultFile {
  /** relative path, such as `part-1/words.txt`; `.git` and `HEAD` get the suffix `.off` so that git ignores them */
  readonly name: string
  readonly size: number
  readonly sha256: string
  readonly #nightshift: JobClient

  constructor(nightshift: JobClient, { path, size, sha256 }: FileRef) {
    this.#nightshift = nightshift
    this.name = path
    this.size = size
    this.sha256 = sha256
  }

  /** Streams the content. The stream fails with NS_E_BLOB_CORRUPT at its end if that is not the file. */
  async read(signal?: AbortSignal): Promise<AsyncIterable<Uint8Array>> {
    const file = { path: this.name, size: this.size, sha256: this.sha256 }
    return verifiedContent(await this.#nightshift.download(file, 0, signal), file)
  }

  /** @throws NS_E_INPUT_UNREADABLE unless it is UTF-8, or UTF-16 with a byte order mark */
  async text(): Promise<string> {
    return decodeText(await buffer(await this.read()), this.name, 'NS_E_INPUT_UNREADABLE')
  }

  /**
   * Creates parent directories, and replaces the target only once the content is complete and verified.
   * @throws NS_E_PATH_UNSAFE if the target is a symlink, a symlink redirects the job-chosen part of the path, or
   * another user pre-created a path component in a shared directory like /tmp
   */
  async save(named: string, signal?: AbortSignal): Promise<void> {
    const path = resolve(named)
    // In `save(`out/${file.name}`)` the program chose `out`, and the job the rest.
    if (path.endsWith(`/${this.name}`)) {
      const root = new RootedDir(path.slice(0, -this.name.length))
      const located = root.confine(this.name)
      if (isHidden(root.display(located)) && !isHidden(this.name)) throw symlinkRedirectError(named, located)
    }
    await makeDirectory(dirname(path))
    checkOwner(path)
    if (tryLstat(path)?.isSymbolicLink() === true)
      throw new NightshiftError('NS_E_PATH_UNSAFE', `${path} is a symlink`, { remedy: 'pass the path of its target' })
    await saveToUserPath(path, async () => await this.read(signal))
  }
}
