// Finds what a command has changed in a file's extended attributes, among which is its ACL.
import type { FileIdentity } from '../../model/command.ts'

/** Values in hex, by name. */
export type Xattrs = ReadonlyMap<string, string>

const USER_XATTR = /^user\.(?!overlay\.)/
const ACL = 'system.posix_acl_access'
/** In hex, an ACL has 8 digits of version, and 16 for each entry: its tag, its rights and its id. */
const ACL_ENTRY = /.{16}/g
/** The entries of named users, the owning group and named groups. The others follow the file's mode. */
const INDEPENDENT_OF_MODE = /^0[248]00/
/** In a sandbox, other users and groups have no id. */
const UNMAPPED = /^0[28]00.{4}f{8}/

/** Takes the launcher's answer. Returns the attributes by relative path. */
export function parseXattrs(answer: string): ReadonlyMap<string, Xattrs> {
  const fields = answer.split('\0')
  const xattrs = new Map<string, Map<string, string>>()
  for (let i = 0; i + 2 < fields.length; i += 3) {
    const [path = '', name = '', value = ''] = fields.slice(i, i + 3)
    xattrs.set(path, (xattrs.get(path) ?? new Map<string, string>()).set(name, value))
  }
  return xattrs
}

/** Undefined if nothing differs. An ACL that the sandbox cannot set is inherited, and the committer copies it. */
export function changedXattrs(after: Xattrs = new Map(), before: Xattrs = new Map()): FileIdentity['xattrs'] {
  const changed = [...new Set([...after.keys(), ...before.keys()])].filter(name => {
    if (name !== ACL) return USER_XATTR.test(name) && after.get(name) !== before.get(name)
    const entries = aclEntries(after)
    return entries.join() !== aclEntries(before).join() && !entries.some(entry => UNMAPPED.test(entry))
  })
  return changed.length === 0 ? undefined : Object.fromEntries(changed.map(name => [name, after.get(name) ?? null]))
}

export function hasUserXattrs(xattrs: Xattrs = new Map()): boolean {
  return xattrs.keys().some(name => USER_XATTR.test(name))
}

function aclEntries(xattrs: Xattrs): string[] {
  const entries = xattrs.get(ACL)?.slice(8).match(ACL_ENTRY) ?? []
  return entries.filter(entry => INDEPENDENT_OF_MODE.test(entry))
}
