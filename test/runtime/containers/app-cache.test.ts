import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { NO_ENGINE } from '../../../src/runtime/containers/container-executor.ts'
import { withinDisk } from '../../../src/runtime/containers/owner-settings.ts'
import { detectIsolation } from '../../../src/runtime/sandbox/isolation.ts'
import { DEFAULT_IMAGE_RULES } from '../../../src/model/owner-rules.ts'
import { rulesOf } from '../../../src/worker/owner/settings.ts'
import { openRig } from '../../containers/support/engine.ts'
import { makeImage, tar } from '../../containers/support/image.ts'
import { MIB } from '../support/tasks.ts'

it.runIf((await detectIsolation()) === 'namespaces')('scales the app directory cache to the disk quota', async () => {
  const { rules } = withinDisk({ enabled: true, egress: false, rules: DEFAULT_IMAGE_RULES }, () =>
    rulesOf({ diskGib: 0.1 })
  )
  const rig = await openRig({ socket: NO_ENGINE, rules })
  onTestFinished(rig.close)
  const image = makeImage([await tar([{ name: 'empty', content: Buffer.alloc(0) }])])
  for (let n = 0; n < 4; n++) await rig.run(image, '#'.repeat(10 * MIB))
  expect(readdirSync(join(rig.scratchDir, 'apps'))).toHaveLength(2)
})
