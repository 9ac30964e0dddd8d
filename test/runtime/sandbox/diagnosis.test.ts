import { existsSync } from 'node:fs'
import { expect, it } from 'vitest'
import { APPARMOR_PROFILE, diagnoseSandbox } from '../../../src/runtime/sandbox/diagnosis.ts'
import { DENIED_MESSAGE } from '../../support/bubblewrap.ts'
import { folder } from '../../support/folder.ts'

const NO_NAMESPACE = 'bwrap: Creating new namespace failed: Operation not permitted'
const RESTRICTED = { 'proc/sys/kernel/apparmor_restrict_unprivileged_userns': '1\n' }

it.each([
  ['missing', undefined, {}],
  ['outdated', 'bwrap: Unknown option --cap-drop', {}],
  ['apparmor', DENIED_MESSAGE, {}],
  ['apparmor', 'bwrap: loopback: Failed RTM_NEWADDR: Operation not permitted', {}],
  ['apparmor', NO_NAMESPACE, RESTRICTED],
  ['sysctl', NO_NAMESPACE, { 'proc/sys/user/max_user_namespaces': '0\n' }],
  ['sysctl', NO_NAMESPACE, { 'proc/sys/user/max_pid_namespaces': '0\n' }],
  ['container', NO_NAMESPACE, { ...RESTRICTED, '.dockerenv': '' }],
  ['other', NO_NAMESPACE, {}]
])('diagnoses %s from "%s"', async (kind, error, files) => {
  expect(diagnoseSandbox(error, await folder(files))).toMatchObject({ kind, cause: error ?? expect.any(String) })
})

it('names an AppArmor profile that exists', () => {
  expect(diagnoseSandbox(DENIED_MESSAGE).remedy).toContain(APPARMOR_PROFILE)
  expect(existsSync(APPARMOR_PROFILE)).toBe(true)
})
