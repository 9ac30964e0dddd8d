import type { Exposure } from '../../model/task.ts'
import { NETWORK_NAMESPACE_REMEDY } from '../sandbox/diagnosis.ts'

/**
 * Containers can cause unaccounted, unkillable kernel work: many inotify watches on one file saturate all cores.
 * Seccomp cannot tell this denial of service from normal use, so the owner must opt in.
 */
export const CONTAINERS_NOT_OPTED_IN: Exposure = {
  text: 'a hostile container can freeze the machine, and its owner has not agreed to that risk',
  remedy:
    'start the node with --containers-of-others, if its machine can be reset without loss ' +
    '(after "up" or "join": "nightshift service install ROLE --containers-of-others")'
}

/** Docker eventually kills any container. Under Podman the node must do it; see `killProcesses`. */
export const CONTAINERS_UNKILLABLE: Exposure = {
  text: "the node cannot kill the processes of Podman's containers here, so one could outlive its task",
  remedy: 'use Docker, or run the node on the same Linux host as Podman, outside of a container'
}

/** An engine's containers are not sampled, so nothing would limit them. */
export const ENGINE_WITHOUT_LIMITS: Exposure = {
  text: 'the container engine cannot limit all their memory here',
  remedy: 'start the node with --engine none, which runs containers in bubblewrap'
}

/** A seccomp filter keeps containers off the network then, but cannot tell abstract Unix sockets from their own. */
export const NO_NETWORK_NAMESPACE: Exposure = {
  text: "this machine has no network namespaces, so a container could reach other programs' abstract sockets",
  remedy: NETWORK_NAMESPACE_REMEDY
}

/** What the owner must be told before other people's containers run without cgroups. */
export const SAMPLED_LIMITS =
  'this user has no cgroups here, so memory, CPU and processes are sampled, not enforced by the kernel: a container ' +
  'can exceed its limits for a moment, and memory in pipes, sockets and shared files is not limited'

/** The owner agreed to containers at a time when the kernel limited them. */
export const SAMPLING_NOT_OPTED_IN: Exposure = {
  text: `${SAMPLED_LIMITS}; its owner has not agreed to that`,
  remedy: 'start the node with --containers-of-others'
}
