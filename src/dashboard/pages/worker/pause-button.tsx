import { Button, Menu } from '@mantine/core'
import { Moon, Pause, Play } from 'lucide-react'
import type { WorkerStatus } from '../../../worker/reports.ts'
import { act } from '../../parts/act.ts'

const HOUR_MS = 3_600_000

/** Milliseconds until the next 07:00. For someone who is up after midnight, that is tomorrow too. */
function untilTomorrow(): number {
  const morning = new Date()
  if (morning.getHours() >= 7) morning.setDate(morning.getDate() + 1)
  morning.setHours(7, 0, 0, 0)
  return morning.getTime() - Date.now()
}

/** Pause reasons that the owner can clear by resuming. */
const BY_OWNER: ReadonlySet<string> = new Set(['OWNER_PAUSED', 'FINISHING'])

export function PauseButton({ status: { state, reason } }: { status: WorkerStatus }) {
  const pause = (done: string, forMs?: number): void =>
    void act('POST', '/v1/owner/pause', done, forMs === undefined ? {} : { forMs })
  if (state === 'draining' || BY_OWNER.has(reason?.code ?? ''))
    return (
      <Button leftSection={<Play size={16} />} onClick={() => void act('POST', '/v1/owner/resume', 'Resumed')}>
        Resume
      </Button>
    )
  return (
    <Menu position="bottom-end">
      <Menu.Target>
        <Button variant="default" leftSection={<Pause size={16} />}>
          Pause
        </Button>
      </Menu.Target>
      <Menu.Dropdown>
        <Menu.Item onClick={() => pause('Paused for an hour', HOUR_MS)}>For an hour</Menu.Item>
        <Menu.Item
          leftSection={<Moon size={14} />}
          onClick={() => pause('Paused until tomorrow morning', untilTomorrow())}
        >
          Until tomorrow
        </Menu.Item>
        <Menu.Item onClick={() => pause('Paused until you resume')}>Until resumed</Menu.Item>
        <Menu.Divider />
        <Menu.Item onClick={() => void act('POST', '/v1/owner/finish', 'Finishing current tasks')}>
          After current tasks
        </Menu.Item>
      </Menu.Dropdown>
    </Menu>
  )
}
