// The package has types only for its index, which loads 570 kB of probes at every start.
declare module 'systeminformation/lib/cpu.js' {
  export { cpu } from 'systeminformation'
}

declare module 'systeminformation/lib/graphics.js' {
  export { graphics } from 'systeminformation'
}

declare module 'systeminformation/lib/battery.js' {
  export { battery as default } from 'systeminformation'
}
