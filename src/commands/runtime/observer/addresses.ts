const [AF_UNIX, AF_INET, AF_INET6] = [1, 2, 10]
const DNS_PORT = 53
/** With port 0 the C library only tries out routes. */
const LOOKUP_PORTS = [DNS_PORT, 0]
/** In hex: 127.0.0.0/8 and 0.0.0.0, also mapped to IPv6, and ::1 and ::. */
const LOOPBACK = /^(0{20}ffff)?(7f.{6}|0{8})$|^0{31}[01]$/
/** Name services and GPU drivers, which libraries contact whatever the program does. */
const MACHINE_SERVICE =
  /^(\/var)?\/run\/(nscd|nslcd|avahi-daemon|samba\/winbindd|systemd\/(userdb|resolve)|nvidia-[\w-]+)\/|^\/var\/lib\/sss\/pipes\/|^\/tmp\/nvidia-mps\/|^\0(cuda|nvidia)/

export function isMachineService(socketPath: string): boolean {
  return MACHINE_SERVICE.test(socketPath)
}

/** Undefined unless it is an IP address. */
export function portOf(address: Buffer): number | undefined {
  return address.length >= 4 && [AF_INET, AF_INET6].includes(address.readUInt16LE())
    ? address.readUInt16BE(2)
    : undefined
}

/**
 * Where a connection leads. Undefined if it can have no effect outside the command.
 * @param address a `struct sockaddr`; empty if it is not known
 */
export function destinationOf(address: Buffer, hasNetwork: boolean): 'loopback' | 'outside' | undefined {
  const family = address.length < 4 ? undefined : address.readUInt16LE()
  if (family === AF_UNIX) {
    const name = address.toString('latin1', 2)
    // An abstract name belongs to the network namespace.
    return isMachineService(name) || (name.startsWith('\0') && !hasNetwork) ? undefined : 'outside'
  }
  const port = portOf(address)
  if (port === undefined) return 'outside'
  if (!hasNetwork || LOOKUP_PORTS.includes(port)) return undefined
  const host = family === AF_INET ? address.toString('hex', 4, 8) : address.toString('hex', 8, 24)
  return LOOPBACK.test(host) ? 'loopback' : 'outside'
}

/** These look up the machine's own name, and do without it. */
const LOOKS_UP_OWN_NAME = /^(git|java|hostname)$/

/** Whether a connection that a program attempts shows that it needs the network. */
export function wantsNetwork(address: Buffer, program: string): boolean {
  const port = portOf(address) ?? 0
  return port === DNS_PORT ? !LOOKS_UP_OWN_NAME.test(program) : port !== 0
}
