import { apiResponses, registryResponses } from './answers.ts'
import { cores } from './cores.ts'
import { archives, imageDocuments, manifests, specs, templates, referencesAndAmounts } from './documents.ts'
import { assemblers, partitioners } from './engines.ts'
import { blockFolders, endpoints, identities, journals, mirrors } from './files.ts'
import { workerHttp } from './http-worker.ts'
import { http, rawHttp } from './http.ts'
import { peerResponses } from './peer-answers.ts'
import { joinsAndSecrets, peerPort, tickets } from './peer-port.ts'
import { evidence, jobReceipts, joinCodes, layers, workerReceipts } from './received-files.ts'
import type { Target } from './run.ts'
import {
  blobReplies,
  blobRequests,
  control,
  dialBackRequests,
  dialBackResponses,
  localPackets,
  peerLists,
  receipts,
  resultLists,
  routers,
  runnerFrames
} from './wire.ts'

export interface Listed {
  readonly name: string
  readonly open: () => Promise<Target>
}

function listed(name: string, open: () => Target | Promise<Target>): Listed {
  return { name, open: async () => await open() }
}

/** Every parser of external input. Open one at a time. */
export const targets: readonly Listed[] = [
  listed('control frames', control),
  listed('messages to the cores', cores),
  listed('blob requests', blobRequests),
  listed('blob replies', blobReplies),
  listed('requests to dial back', dialBackRequests),
  listed('answers to requests to dial back', dialBackResponses),
  listed('lists of peers', peerLists),
  listed('packets of the local network', localPackets),
  listed('answers of a router', routers),
  listed('joins and secrets', joinsAndSecrets),
  listed('tickets', tickets),
  listed('bytes to the port for peers', peerPort),
  listed('answers of relays and the directory', peerResponses),
  listed('receipts', receipts),
  listed('result lists', resultLists),
  listed('task specifications', specs),
  listed('runner frames', runnerFrames),
  listed('manifests', manifests),
  listed('templates', templates),
  listed('image names and amounts', referencesAndAmounts),
  listed('image documents', imageDocuments),
  listed('image archives', archives),
  listed('image layers', layers),
  listed('join codes', joinCodes),
  listed('receipts of jobs', jobReceipts),
  listed('receipts of workers', workerReceipts),
  listed('evidence', evidence),
  listed('block folders', blockFolders),
  listed('partitioner inputs', partitioners),
  listed('assembler inputs', assemblers),
  listed('answers of a coordinator', apiResponses),
  listed('answers of a registry', registryResponses),
  listed('HTTP requests', http),
  listed('requests to a worker over HTTP', workerHttp),
  listed('bytes to the HTTP port', rawHttp),
  listed('identity keys', identities),
  listed('mirror files', mirrors),
  listed('journals', journals),
  listed('endpoint files', endpoints)
]
