import { useRef, useState } from 'react'
import { type SentFile, sendFile } from '../../connection.ts'

export interface SentFiles {
  readonly files: readonly File[]
  readonly sent: readonly SentFile[]
  readonly isSending: boolean
  /** uploaded so far, out of `total` */
  readonly bytes: number
  readonly total: number
  readonly error?: unknown
  readonly choose: (files: readonly File[]) => void
}

type Sending = Omit<SentFiles, 'choose'>
const NOTHING: Sending = { files: [], sent: [], isSending: false, bytes: 0, total: 0 }

/** Uploads files as soon as they are chosen, so that the job can be estimated before it starts. */
export function useSentFiles(): SentFiles {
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
        sent.push(await sendFile(file, bytes => change({ bytes: before + bytes }), sending.signal))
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
  return { ...state, choose }
}
