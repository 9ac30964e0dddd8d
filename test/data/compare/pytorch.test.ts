import { execFileSync } from 'node:child_process'
import { expect, it } from 'vitest'
import { compare } from './compare.ts'

/** Writes the layout of torch.save with Python's own pickle and zipfile. */
const SAVE = `
import collections, io, pickle, struct, sys, types, zipfile
weight, loss, serial = float(sys.argv[1]), float(sys.argv[2]), sys.argv[3]
torch = sys.modules["torch"] = types.ModuleType("torch")
utils = sys.modules["torch._utils"] = types.ModuleType("torch._utils")
torch.FloatStorage = type("FloatStorage", (), {"__module__": "torch"})
exec("def _rebuild_tensor_v2(): pass", vars(utils))
class Tensor:
    def __init__(self, key): self.storage = torch.FloatStorage(); self.storage.key = key
    def __reduce__(self): return utils._rebuild_tensor_v2, (self.storage, 0, (3,), (1,), False, collections.OrderedDict())
class Pickler(pickle.Pickler):
    def persistent_id(self, it):
        return ("storage", type(it), it.key, "cpu", 3) if isinstance(it, torch.FloatStorage) else None
data, out = io.BytesIO(), io.BytesIO()
Pickler(data, 2).dump({"model": collections.OrderedDict(bias=Tensor("0"), weight=Tensor("1")), "loss": loss})
with zipfile.ZipFile(out, "w") as archive:
    archive.writestr("m/data.pkl", data.getvalue())
    archive.writestr("m/data/0", struct.pack("<3f", 0.1, 0.2, 0.3))
    archive.writestr("m/data/1", struct.pack("<3f", 0.7, weight, 0.9))
    archive.writestr("m/.data/serialization_id", serial * 40)
sys.stdout.buffer.write(out.getvalue())
`
const saved = (weight: number, loss: number, serial: number): Buffer =>
  execFileSync('/usr/bin/python3', ['-c', SAVE, ...[weight, loss, serial].map(String)])

it('compares the tensors and floats of a PyTorch checkpoint as numbers', async () => {
  const base = saved(0.8, 0.25, 1)
  const found = async (weight: number, loss: number) => (await compare('m.pt', base, saved(weight, loss, 2))).largest
  expect(await found(0.800_000_1, 0.250_000_01)).toEqual([])
  expect(await found(0.81, 0.25)).toMatchObject([{ severity: 'different', place: 'm/data/1, weight [1]' }])
  expect(await found(0.8, 0.26)).toMatchObject([{ severity: 'different', place: 'm/data.pkl, loss' }])
})
