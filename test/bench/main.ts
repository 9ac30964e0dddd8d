import { type Measurement, printMeasurements } from './measurement.ts'

const BENCHES: Readonly<Record<string, () => Promise<readonly Measurement[]>>> = {
  start: async () => await (await import('./start.ts')).benchStart(),
  noop: async () => await (await import('./noop.ts')).benchNoop(),
  blobs: async () => await (await import('./blob-transfer.ts')).benchBlobTransfer(),
  peers: async () => await (await import('./peer-content.ts')).benchPeerContent(),
  containers: async () => await (await import('./containers.ts')).benchContainers(),
  ledger: async () => await (await import('./ledger.ts')).benchLedger(),
  worker: async () => await (await import('./worker-store.ts')).benchWorkerStore(),
  receipts: async () => await (await import('./receipts.ts')).benchReceipts(),
  crowd: async () => await (await import('./large-cluster.ts')).benchLargeCluster(),
  idle: async () => await (await import('./idle-worker.ts')).benchIdleWorker(),
  nat: async () => await (await import('./nat.ts')).benchNat(),
  market: async () => await (await import('./market.ts')).benchMarket(),
  engines: async () => await (await import('./engines.ts')).benchEngines(),
  service: async () => await (await import('./service.ts')).benchService(),
  pipeline: async () => await (await import('./pipeline.ts')).benchPipeline(),
  page: async () => await (await import('./dashboard.ts')).benchDashboard(),
  memory: async () => await (await import('./noop.ts')).benchMemory()
}

const [first, ...rest] = process.argv.slice(2)
if (first === undefined || first === 'native') await (await import('./native/main.ts')).benchNative(rest)
if (first === undefined || first === 'map') await (await import('./map.ts')).benchMap(rest)
if (first === undefined || first === 'reuse') await (await import('./reuse.ts')).benchReuse(rest)
if (first === undefined || first === 'python') await (await import('./python.ts')).benchPython(rest)
if (first === undefined || first === 'view') await (await import('./view.ts')).benchView(rest)
if (first === undefined || first === 'transfer') await (await import('./transfer/main.ts')).benchTransfer(rest)
if (first === 'table') await (await import('./table/main.ts')).benchTable(rest)
if (first === 'inference') await (await import('./inference/main.ts')).benchInference(rest)
if (first === 'volunteers') await (await import('./volunteers.ts')).benchVolunteers(rest)
if (first === 'open') await (await import('./open-jobs.ts')).benchOpenJobs(rest)
if (first === 'buckets') await (await import('./buckets.ts')).benchBuckets(rest)
if (first === 'browser') await (await import('./browser.ts')).benchBrowser(rest)
if (first === 'half-year') await (await import('./half-year/main.ts')).benchHalfYear(rest)
if (first === 'churn') await (await import('./churn.ts')).benchChurn(rest)
if (
  !['buckets', 'churn', 'half-year', 'inference', 'native', 'map', 'python', 'table', 'transfer', 'view'].includes(
    first ?? ''
  )
) {
  for (const [name, bench] of Object.entries(BENCHES)) {
    if (first === undefined || first === name || rest.includes(name)) printMeasurements(await bench())
  }
}
