import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { battery } from 'systeminformation/battery'

const ATTRIBUTES = ['type', 'scope', 'present', 'online', 'status'] as const
type Supply = Record<(typeof ATTRIBUTES)[number], string>

/** False if there is no battery or the state is unknown. */
export async function isOnBattery(suppliesDir = '/sys/class/power_supply'): Promise<boolean> {
  if (process.platform !== 'linux')
    return await battery().then(
      batteries => batteries.some(({ acConnected }) => !acConnected),
      () => false
    )
  // The firmware chooses the names, so only the attributes say what a supply is.
  const names = await readdir(suppliesDir).catch(() => [])
  const all = await Promise.all(names.map(async name => await readSupply(join(suppliesDir, name))))
  // The scope "Device" marks the battery of a mouse or a headset.
  const supplies = all.filter(({ scope, present }) => scope !== 'Device' && present !== '0')
  const isBattery = ({ type }: Supply): boolean => type === 'Battery' || type === 'UPS'
  if (supplies.some(supply => !isBattery(supply) && Number(supply.online) > 0)) return false
  const states = supplies.filter(isBattery).map(({ status }) => status)
  return states.includes('Discharging') || (states.includes('Unknown') && supplies.some(({ type }) => type === 'Mains'))
}

async function readSupply(dir: string): Promise<Supply> {
  // A driver leaves out what it does not know, or fails the read.
  const read = async (name: string): Promise<string> => (await readFile(join(dir, name), 'utf8').catch(() => '')).trim()
  return Object.fromEntries(await Promise.all(ATTRIBUTES.map(async name => [name, await read(name)]))) as Supply
}
