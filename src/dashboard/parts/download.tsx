import type { ReactNode } from 'react'
import { type DownloadState, downloadText } from '../../model/download.ts'
import { ProgressBar } from './job-state.tsx'
import { sentence } from './states.tsx'

/** An image or an asset that tasks wait for. */
export function DownloadProgress({ download, children }: { download: DownloadState; children?: ReactNode }) {
  const text = sentence(downloadText(download))
  return (
    <div className="download">
      <p className="numbers">
        {children} {text}
      </p>
      <ProgressBar label={`Download of ${download.what}`} share={download.bytes / (download.total || 1)} text={text} />
    </div>
  )
}
