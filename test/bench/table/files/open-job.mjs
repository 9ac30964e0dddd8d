// Adds each file of in/ to an open job, and prints the results. The argument is the package's entry point.
import { readdirSync, readFileSync } from 'node:fs'

const { connect } = await import(process.argv[2])
const job = await (await connect()).open({ app: './count-host', name: 'bench' })
const names = readdirSync('in')
for (const key of names) await job.add(readFileSync(`in/${key}`), { key })
for (const _ of names) process.stdout.write(await (await job.next()).files[0].text())
await job.close()
