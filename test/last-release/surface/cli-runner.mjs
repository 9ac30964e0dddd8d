// Runs the command lines that its parent sends, one after another. A process for each would take ten times as long.
import { pathToFileURL } from 'node:url'

const main = process.argv[2]
let runs = 0
let stdout = ''
process.stdout.setMaxListeners(0)
process.stdout.write = (text, ...rest) => {
  stdout += Buffer.from(text).toString()
  rest.find(argument => typeof argument === 'function')?.()
  return true
}

async function run(args) {
  runs += 1
  stdout = ''
  process.argv = [process.execPath, main, ...args]
  await import(`${pathToFileURL(main).href}?run=${runs}`)
  process.send({ code: process.exitCode, stdout })
}

process.on('message', args => void run(args))
process.on('disconnect', () => process.exit(0))
