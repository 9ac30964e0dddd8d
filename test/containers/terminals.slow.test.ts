import { expect, it, onTestFinished } from 'vitest'
import { openRig, CONTAINER_SKIP_REASON } from './support/engine.ts'
import { busyboxLayer, makeImage } from './support/image.ts'

const OPENS = 'for path in /dev/ptmx /dev/pts/ptmx; do (test -t 0 <> $path) 2> /dev/null && echo $path; done; echo end'

it.skipIf(CONTAINER_SKIP_REASON !== undefined)(
  'an app cannot open a pty, whose input processing would escape its limits',
  async () => {
    const rig = await openRig()
    onTestFinished(rig.close)
    const image = makeImage([await busyboxLayer()])
    expect((await rig.run(image, OPENS)).log).toBe('end\n')
  }
)
