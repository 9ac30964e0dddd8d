import type { Stats } from 'node:fs'
import { basename } from 'node:path'
import { tryLstat } from '../../fs/entries.ts'
import { accessStamp } from '../../model/command.ts'

const directoryStamp = (mtimeMs: number): string => accessStamp({ size: -1, mtimeMs })

/** A change set shows a rename as a removal and a new entry. This pairs them by size and time, which a rename keeps. */
export class RenameSources {
  /** by stamp, and by stamp and name; undefined where several entries fit */
  readonly #removed = new Map<string, string | undefined>()

  add(path: string, info: Stats): void {
    if (!info.isFile() && !info.isDirectory()) return
    const stamp = info.isFile() ? accessStamp(info) : directoryStamp(info.mtimeMs)
    for (const key of [stamp, `${stamp}/${basename(path)}`])
      this.#removed.set(key, this.#removed.has(key) ? undefined : path)
  }

  ofFile(path: string, staged: string): string | undefined {
    return this.#removed.size === 0 ? undefined : this.#find(path, accessStamp(tryLstat(staged)))
  }

  ofDirectory(path: string, modifiedMs = 0): string | undefined {
    return this.#find(path, directoryStamp(modifiedMs))
  }

  #find(path: string, stamp: string): string | undefined {
    return this.#removed.get(`${stamp}/${basename(path)}`) ?? this.#removed.get(stamp)
  }
}
