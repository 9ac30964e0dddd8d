import { sha256Parts } from '../model/sha256.ts'

/** Root of the Merkle tree over leaves, 32 bytes. */
export function merkleRoot(leaves: Iterable<Uint8Array | string>): Buffer {
  const tree = new MerkleTree()
  for (const leaf of leaves) tree.add(leaf)
  return tree.root()
}

/** A binary Merkle tree over leaves given one by one (RFC 6962). It keeps one hash per level. */
export class MerkleTree {
  /** roots of whole subtrees, largest first */
  readonly #subtrees: { readonly leaves: number; readonly hash: Buffer }[] = []
  #size = 0

  get size(): number {
    return this.#size
  }

  add(leaf: Uint8Array | string): void {
    this.#size++
    let node = { leaves: 1, hash: leafHash(leaf) }
    for (let last = this.#subtrees.at(-1); last?.leaves === node.leaves; last = this.#subtrees.at(-1)) {
      this.#subtrees.pop()
      node = { leaves: 2 * node.leaves, hash: innerHash(last.hash, node.hash) }
    }
    this.#subtrees.push(node)
  }

  /** 32 bytes; the hash of the empty string for an empty tree. */
  root(): Buffer {
    const [smallest, ...larger] = [...this.#subtrees].reverse()
    if (smallest === undefined) return sha256Parts()
    return larger.reduce((hash, subtree) => innerHash(subtree.hash, hash), smallest.hash)
  }
}

// Domain separation between leaves and inner nodes prevents second-preimage attacks.
function leafHash(leaf: Uint8Array | string): Buffer {
  return sha256Parts('\0', leaf)
}

function innerHash(left: Buffer, right: Buffer): Buffer {
  return sha256Parts('\x01', left, right)
}
