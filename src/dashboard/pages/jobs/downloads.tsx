import { downloadMsLeft, type JobDownload } from '../../../model/download.ts'
import { duration } from '../../format.ts'
import { RowLink } from '../../parts/data-table.tsx'
import { DownloadProgress } from '../../parts/download.tsx'
import { Panel } from '../../parts/shell.tsx'

/** Which machines still fetch the job's image or assets. */
export function DownloadsPanel({ downloads = [] }: { downloads: readonly JobDownload[] | undefined }) {
  if (downloads.length === 0) return null
  return (
    <Panel title="Downloads">
      {downloads.map(download => {
        const left = downloadMsLeft(download)
        return (
          <DownloadProgress key={`${download.worker} ${download.what}`} download={download}>
            <RowLink href={`/machines/${download.worker}`}>{download.name}</RowLink>
            {Number.isFinite(left) && `, about ${duration(left)} left`}:
          </DownloadProgress>
        )
      })}
    </Panel>
  )
}
