import { useEffect, useRef, useState } from 'react'
import type { JobProvenance } from '../../../api/routes/job-details.ts'
import { type SentFile, sendFile } from '../../connection.ts'

export interface NamedFile {
  readonly name: string
  readonly size: number
}

export interface SentFiles {
  readonly files: readonly NamedFile[]
  readonly sent: readonly SentFile[]
  /** a copied job's input, if neither the coordinator nor this tab still has it */
  readonly lost: readonly NamedFile[]
  readonly isSending: boolean
  /** uploaded so far, out of `total` */
  readonly bytes: number
  readonly total: number
  readonly error?: unknown
  readonly choose: (files: readonly File[]) => void
}

type Sending = Omit<SentFiles, 'choose'>
const NOTHING: Sending = { files: [], sent: [], lost: [], isSending: false, bytes: 0, total: 0 }

/** What this tab has uploaded, by hash. The coordinator deletes a job's input when the job completes. */
const uploaded = new Map<string, File>()

/**
 * Uploads files as soon as they are chosen, so that the job can be estimated before it starts.
 * @param earlier the input of the job that is copied
 */
export function useSentFiles(earlier: JobProvenance['files']): SentFiles {
  const [state, setState] = useState(NOTHING)
  const current = useRef<AbortController>(undefined)
  const choose = (files: readonly File[]): void => {
    current.current?.abort()
    const sending = new AbortController()
    current.current = sending
    const total = files.reduce((sum, { size }) => sum + size, 0)
    const change = (part: Partial<Sending>): void => {
      if (!sending.signal.aborted) setState(before => ({ ...before, ...part }))
    }
    const sendAll = async (): Promise<readonly SentFile[]> => {
      const sent: SentFile[] = []
      let before = 0
      for (const file of files) {
        const stored = await sendFile(file, bytes => change({ bytes: before + bytes }), sending.signal)
        uploaded.set(stored.sha256, file)
        sent.push(stored)
        before += file.size
      }
      return sent
    }
    setState({ ...NOTHING, files, total, isSending: files.length > 0 })
    void sendAll().then(
      sent => change({ sent, isSending: false }),
      (error: unknown) => change({ ...NOTHING, error })
    )
  }
  useEffect(() => {
    const files = earlier.map(({ path, size }) => ({ name: path, size }))
    const inTab = earlier.flatMap(({ path, sha256 }) => {
      const file = uploaded.get(sha256)
      return file === undefined ? [] : [new File([file], path)]
    })
    if (earlier.every(({ isStored }) => isStored))
      setState({ ...NOTHING, files, sent: earlier.map(({ isStored: _, ...file }) => file) })
    else if (inTab.length === earlier.length) choose(inTab)
    else setState({ ...NOTHING, lost: files })
    // only at the start: from then on, the input is the user's
  }, [])
  return { ...state, choose }
}
