import { existsSync, readFileSync } from 'node:fs'
import os from 'node:os'
import type { Exposure } from '../../model/task.ts'

/** What the kernel needs for a file that it watches for a program, bytes. */
const WATCH_BYTES = 192
const WATCH_LIMIT = '/proc/sys/fs/epoll/max_user_watches'

/**
 * A container talks to the kernel, which does some work for it that no limit counts and no signal ends: by very many
 * watches on one file it holds all cores. No filter tells that from honest use, so the owner has to take the risk.
 */
export const NOT_OPENED: Exposure = {
  text: 'a hostile container can make the machine stand still, and its owner has not agreed to that risk',
  remedy:
    'start the node with --containers-of-others, if its machine can be reset without loss ' +
    '(after "up" or "join": "nightshift service install ROLE --containers-of-others")'
}

/** Docker ends any container after a while. Under Podman the node has to, see `killProcesses`. */
export const OUT_OF_REACH: Exposure = {
  text: "the node cannot end the processes of Podman's containers here, so one could run on after its task",
  remedy: 'use Docker, or run the node on the Linux of Podman itself, outside of a container'
}

/**
 * Undefined where the kernel holds containers well enough for apps of strangers. It has to count their memory: what
 * they keep in pipes, sockets and files without a name cannot be measured from outside. And they must not be able to
 * use up the files that it watches for one user, since a node that cannot have a file watched ends. Containers count as
 * the user of their node, unless that is root.
 * @param countsMemory whether containers get a control group with a limit
 */
export function exposureToContainers(
  countsMemory: boolean,
  uid = process.getuid?.(),
  limitFile = WATCH_LIMIT
): Exposure | undefined {
  if (!countsMemory)
    return {
      text: 'the kernel does not count all their memory here, so an app could take more than it is lent',
      remedy:
        'run the node with Docker or Podman on version 2 of control groups (a rootless one by way of systemd), ' +
        'or with --engine none as a user who may make control groups'
    }
  if (uid === 0 || mostWatches(limitFile) * WATCH_BYTES > os.totalmem()) return undefined
  return {
    text: 'an app could use up the files that the kernel watches for this user, which ends the node',
    remedy:
      'run "sudo sysctl -w fs.epoll.max_user_watches=1000000000", put the setting into /etc/sysctl.d, ' +
      'and start the node again'
  }
}

/** Only Linux has the limit. Elsewhere containers run in a virtual machine. */
function mostWatches(limitFile: string): number {
  return existsSync(limitFile) ? Number(readFileSync(limitFile, 'utf8')) : Infinity
}
