import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { crc32, deflateSync } from 'node:zlib'

/** Generates each case's input, and its expected output where that differs. */
export async function prepare(dir) {
  for (const [path, content] of Object.entries({ ...tables(), ...texts(), ...pictures(), 'input/talk.wav': talk() })) {
    await mkdir(dirname(join(dir, path)), { recursive: true })
    await writeFile(join(dir, path), content)
  }
  const spoken = await Promise.all([1, 2].map(i => readFile(join(dir, `speech/${i}.wav`)).catch(() => undefined)))
  if (!spoken.includes(undefined)) await writeFile(join(dir, 'input/speech.wav'), speech(spoken))
}

const CUSTOMERS = ['Ada', 'Ben', 'Cleo', 'Dan']

function tables() {
  const orders = Array.from({ length: 60 }, (_, i) => ({
    id: i + 1,
    date: new Date(Date.UTC(2026, 0, 1 + Math.floor(i * 1.5))).toISOString().slice(0, 10),
    customer: CUSTOMERS[((i * 3) % 7) % 4],
    price: 10 + ((i * 37) % 90)
  }))
  const lines = orders.map(order => JSON.stringify(order))
  const sums = {}
  for (const { customer, price } of orders) sums[customer] = (sums[customer] ?? 0) + price
  const csv = (names, rows) => [names, ...rows].map(row => `${row.join(',')}\n`).join('')
  return {
    'input/orders.csv': csv(Object.keys(orders[0]), orders.map(Object.values)),
    'input/orders.json': `{"shop": "Corner", "orders": [\n${lines.join(',\n')}\n]}\n`,
    'expected/orders.jsonl': lines.map(line => `${line}\n`).join(''),
    'expected/dear.jsonl': lines
      .filter((_, i) => orders[i].price >= 50)
      .map(line => `${line}\n`)
      .join(''),
    'input/sales.csv': csv(
      ['customer', 'price'],
      orders.map(({ customer, price }) => [customer, price])
    ),
    'expected/sums.csv': csv(['customer', 'price'], Object.entries(sums).sort()),
    'input/counts/north.json': '{"visitors": 30, "sold": {"tea": 4, "cake": 1}}\n',
    'input/counts/south.json': '{"visitors": 12, "sold": {"tea": 3}}\n',
    'expected/total.json': `${JSON.stringify({ visitors: 42, sold: { tea: 7, cake: 1 } }, undefined, 2)}\n`
  }
}

function texts() {
  const notes = { monday: 'Buy tea.\n', tuesday: 'Sell tea.\n', wednesday: 'Drink tea.\n' }
  const line = (minute, text) => `${new Date(Date.UTC(2026, 2, 1, 8, minute)).toISOString()} ${text}\n`
  const [web, mail] = ['page served', 'letter sent'].map((text, i) =>
    Array.from({ length: 20 }, (_, n) => line(9 * n + 4 * i, text))
  )
  return {
    ...Object.fromEntries(Object.entries(notes).map(([day, text]) => [`input/notes/${day}.txt`, text])),
    ...Object.fromEntries(Object.values(notes).map((text, i) => [`expected/notes/note_${i}.txt`, text])),
    'expected/three.txt': notes.monday.repeat(3),
    'expected/grid.txt': '{"x":0,"y":"a"}, {"x":0,"y":"b"}, {"x":1,"y":"a"}, {"x":1,"y":"b"}',
    'input/logs/web.log': web.join(''),
    'input/logs/mail.log': mail.join(''),
    'expected/all.log': [...web, ...mail].sort().join(''),
    'input/book.md': [
      '# Tea\n\nA short book.\n',
      '## Buying\n\nSmell it.\n',
      '## Making\n\nWait.\n',
      '## Drinking\n\nWait.\n'
    ].join('\n'),
    'input/program/main.py': 'from shop.tea import brew\n\nprint(brew(3))\n',
    'input/program/shop/tea.py': 'def brew(minutes):\n    return f"tea after {minutes} min"\n',
    'input/program/tests/test_tea.py': 'from shop.tea import brew\n\nassert "3" in brew(3)\n'
  }
}

function pictures() {
  const sky = png(96, 64, (x, y) => [x * 2, y * 3, 200])
  const rings = png(96, 64, (x, y) => [((x - 48) ** 2 + (y - 32) ** 2) >> 3, 80, 255 - y].map(value => value & 255))
  return {
    'input/pictures/rings.png': rings,
    'input/pictures/sky.png': sky,
    'expected/pictures/picture_0.png': rings,
    'expected/pictures/picture_1.png': sky
  }
}

/** A PNG without transparency. */
function png(width, height, colourAt) {
  const rows = Array.from({ length: height }, (_, y) => [
    0,
    ...Array.from({ length: width }, (_, x) => colourAt(x, y)).flat()
  ])
  const part = (name, data) => {
    const body = Buffer.concat([Buffer.from(name), data])
    return Buffer.concat([number(data.length), body, number(crc32(body))])
  }
  const head = Buffer.concat([number(width), number(height), Buffer.from([8, 2, 0, 0, 0])])
  const magic = Buffer.from('\x89PNG\r\n\x1a\n', 'latin1')
  return Buffer.concat([
    magic,
    part('IHDR', head),
    part('IDAT', deflateSync(Buffer.from(rows.flat()))),
    part('IEND', Buffer.alloc(0))
  ])
}

function number(value) {
  const bytes = Buffer.alloc(4)
  bytes.writeUInt32BE(value)
  return bytes
}

/** Sample rate in Hz. */
const RATE = 8000

/** 20 s of a tone that pauses for a second every five. */
function talk() {
  const samples = Int16Array.from({ length: 20 * RATE }, (_, i) =>
    i % (5 * RATE) < 4 * RATE ? 8000 * Math.sin((i * 2 * Math.PI * 440) / RATE) : 0
  )
  return wav(Buffer.from(samples.buffer))
}

/** Concatenates recordings, separated by a second of silence. */
function speech(recordings) {
  const [first, second] = recordings.map(recording => recording.subarray(recording.indexOf('data') + 8))
  return wav(Buffer.concat([first, Buffer.alloc(2 * RATE), second]))
}

/** 16-bit mono. */
function wav(samples) {
  const head = Buffer.alloc(44)
  head.write('RIFF')
  head.writeUInt32LE(36 + samples.length, 4)
  head.write('WAVEfmt ', 8)
  head.writeUInt32LE(16, 16)
  head.writeUInt16LE(1, 20)
  head.writeUInt16LE(1, 22)
  head.writeUInt32LE(RATE, 24)
  head.writeUInt32LE(2 * RATE, 28)
  head.writeUInt16LE(2, 32)
  head.writeUInt16LE(16, 34)
  head.write('data', 36)
  head.writeUInt32LE(samples.length, 40)
  return Buffer.concat([head, samples])
}
