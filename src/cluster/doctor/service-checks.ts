import { findMissingNode } from '../missing-node.ts'
import { isLingering, NO_LINGER } from '../service/manager.ts'
import { findMissingProgram, installedFile, managerOf, reinstallCommand } from '../service/service-node.ts'
import { onlyLends } from '../service/spec.ts'
import { isHardenedUnit, ROLES } from '../service/unit-files.ts'
import { broken, type Finding, warning } from '../../model/findings.ts'

/** Checks what a node was started with: its Node, and its service if it has one. */
export async function checkInstallation(dataDir: string): Promise<readonly Finding[]> {
  const findings: Finding[] = []
  for (const role of ROLES) {
    const manager = await managerOf(role, dataDir)
    if (manager === undefined) continue
    const missing = await findMissingProgram(manager, role)
    if (missing !== undefined) return [broken('NODE_GONE', missing.why, missing.remedy)]
    const unit = (await installedFile(manager, role)) ?? ''
    const command = manager.command(unit)
    if (isHardenedUnit(unit) && !(await onlyLends(role, command)))
      findings.push(
        warning(
          'SERVICE_RESTRICTED',
          'the service is restricted like one that only lends, so your commands cannot use sudo or chgrp',
          `install it again: ${reinstallCommand(command)}`
        )
      )
    if ((await isLingering()) === false) findings.push(warning('NO_LINGER', NO_LINGER.text, NO_LINGER.remedy))
  }
  const missing = await findMissingNode(dataDir)
  return missing === undefined ? findings : [...findings, broken('NODE_GONE', missing.message, missing.remedy)]
}
