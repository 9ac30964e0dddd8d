// The work that `npm run bench table` times. Scripts run in a copy of files/, with the input's size in $N.
export interface Row {
  readonly title: string
  /** a small and a large input */
  readonly sizes: readonly [number, number]
  readonly unit: string
  /** makes the input, once for each size */
  readonly setup: string
  /** runs on the new nodes before each round, and is not timed */
  readonly prepare?: string
  readonly ours: string
  /** by name, with the most that our time may be of theirs */
  readonly peers: Readonly<Record<string, readonly [script: string, goal: number]>>
  /** fails unless both have done the same work; what they printed is in ours.txt and theirs.txt */
  readonly check: string
  /** where the worker is; default: beside the coordinator */
  readonly nodes?: 'remote' | 'none'
}

const FILES = 'mkdir in; seq $((N * 200)) | split -l 200 -a 5 -d - in/'
const TEXT = 'head -c $((N * 768))K /dev/urandom | base64 >input'
const IMAGE = 'nightshift image import ~/busybox.tar --name localhost/busybox:bench'
const BARE_SHELL = { 'bare bubblewrap': ['./bare /bin/sh count-host/app/main.sh', 2] } as const
const SAME_COUNTS = 'cmp <(cat out/*) <(cat theirs/*/lines)'
const SAME_PRINTED = 'cmp ours.txt <(cat theirs/*/lines)'
const TINY = { sizes: [40, 400], unit: 'files', setup: FILES, peers: BARE_SHELL, check: SAME_COUNTS } as const

const runOnFiles = (app: string): string => `nightshift job run --app ./${app} --input in --out out`
const cutAndJoin = (partitioner: string, assembler: string, input: string, app = 'copy-host'): string =>
  `nightshift job run --app ./${app} --partitioner ${partitioner} --assembler ${assembler} --input ${input} --out out`

const JOBS: Readonly<Record<string, Row>> = {
  host: { ...TINY, title: '`job run`, `host`', ours: runOnFiles('count-host') },
  docker: { ...TINY, title: '`job run`, container', prepare: IMAGE, ours: runOnFiles('count-docker') },
  wasm: { ...TINY, title: '`job run`, `wasm`', ours: runOnFiles('count-wasm') },
  'python-wasm': {
    ...TINY,
    title: '`job run`, `python-wasm`',
    sizes: [4, 40],
    ours: runOnFiles('count-python'),
    peers: { 'Python in bare bubblewrap': ['./bare python3 count-python/app/main.py', 2] }
  },
  'open-python': { ...TINY, title: 'an open job, Python', ours: '$PYTHON open_job.py', check: SAME_PRINTED },
  'open-typescript': {
    ...TINY,
    title: 'an open job, TypeScript',
    ours: 'node open-job.mjs ~/../program/dist/index.js',
    check: SAME_PRINTED
  },
  http: {
    title: 'the HTTP API with an upload',
    sizes: [1, 512],
    unit: 'MiB',
    setup: TEXT,
    prepare: 'nightshift app push count-host; nightshift key create bench --output json >key.json',
    ours: './upload',
    peers: { '`ssh wc -l`': [`remote 'cat >input; sync input; wc -l <input' <input`, 2] },
    check: 'cmp ours.txt theirs.txt'
  },
  copy: {
    title: 'a partitioned job that copies, in a container on another machine',
    sizes: [8, 256],
    unit: 'MiB',
    setup: TEXT,
    nodes: 'remote',
    prepare: IMAGE,
    ours: cutAndJoin('lines', 'concat', 'input', 'copy-docker'),
    peers: { 'ssh there and back': ['remote cat <input >theirs/all', 1.5] },
    check: 'cmp theirs/all out/*'
  },
  get: {
    title: '`job get`',
    sizes: [8, 512],
    unit: 'MiB',
    setup: TEXT,
    prepare: `nightshift job run --app ./copy-host --partitioner bytes --input input --detach --id-only >id
      nightshift job wait $(<id); rm -rf parts; nightshift job get $(<id) --out parts`,
    ours: 'nightshift job get $(<id) --out out',
    peers: { '`cp -r` and `sync`': ['cp -r parts theirs; sync -f theirs', 2] },
    check: 'diff -r --exclude=.nightshift-result.json out theirs/parts'
  }
}

const COMMANDS: Readonly<Record<string, Row>> = {
  map: {
    title: '`map gzip -k`',
    sizes: [100, 3000],
    unit: 'files',
    setup: FILES,
    ours: 'cd out; nightshift map gzip -k ::: *',
    prepare: 'cp -r in out; cp in/* theirs; sync -f .',
    peers: {
      '`xargs`': ['cd theirs; ls | xargs -n1 -P$(nproc) gzip -k', 2],
      HyperQueue: ['cd theirs; ls | grep -v gz | $HYPERQUEUE_PYTHON ~/hyperqueue-map.py gzip -kf >../reported', 0.5]
    },
    check: 'diff <(zcat out/*.gz) <(zcat theirs/*.gz)'
  },
  isolated: {
    ...TINY,
    title: '`map --isolated`',
    ours: `nightshift map --isolated 'wc -l <{}' ::: in/*`,
    check: SAME_PRINTED
  },
  executor: {
    title: 'the Python executor',
    sizes: [100, 30_000],
    unit: 'calls',
    setup: 'true',
    ours: '$PYTHON calls.py nightshift $N',
    peers: { 'process pool': ['$PYTHON calls.py pool $N', 2] },
    check: 'cmp ours.txt theirs.txt'
  }
}

const FRAMES = 'ffmpeg -v error -i $1 -map 0 -c copy -f framemd5 - | grep -vc "^#"'

/** Each cuts the input, copies the pieces and joins them. */
const ENGINES: Readonly<Record<string, Row>> = {
  text: {
    title: '`lines` and `concat`',
    sizes: [8, 512],
    unit: 'MiB',
    setup: TEXT,
    ours: cutAndJoin('lines', 'concat', 'input'),
    peers: { 'GNU parallel': ['parallel --will-cite -k --pipepart -a input cat >theirs/all; sync theirs/all', 2] },
    check: 'cmp theirs/all out/*'
  },
  table: {
    title: '`rows` and `csv`',
    sizes: [100_000, 5_000_000],
    unit: 'rows',
    setup: `{ echo id,name,value; seq $N | awk '{ print $1 ",\\"item, " $1 % 977 "\\"," $1 / 7 }'; } >input.csv`,
    ours: cutAndJoin('rows', 'csv', 'input.csv'),
    peers: { "Python's `csv`": ['python3 copy_table.py <input.csv >theirs/all; sync theirs/all', 2] },
    check: 'cmp theirs/all out/*'
  },
  pictures: {
    title: '`tiles` and `mosaic`',
    sizes: [1024, 6000],
    unit: 'pixels square',
    setup: 'ffmpeg -v error -f lavfi -i testsrc2=size=${N}x$N -frames:v 1 input.png',
    ours: cutAndJoin('tiles', 'mosaic', 'input.png', 'copy-png'),
    peers: { Pillow: ['python3 copy_tiles.py input.png theirs', 2] },
    check: 'pixels() { ffmpeg -v error -i $1 -pix_fmt rgb24 -f md5 -; }; [ $(pixels out/*) = $(pixels theirs/all.png) ]'
  },
  video: {
    title: '`video-time` and `video`',
    sizes: [60, 600],
    unit: 's',
    setup: 'ffmpeg -v error -f lavfi -i testsrc2=size=640x360:duration=$N -preset ultrafast -g 50 input.mp4',
    ours: cutAndJoin('video-time', 'video', 'input.mp4', 'copy-mp4'),
    peers: {
      ffmpeg: [
        `cd theirs; ffmpeg -v error -i ../input.mp4 -c copy -f segment -segment_time 30 -segment_list list.ffconcat %d.mp4
        ffmpeg -v error -f concat -i list.ffconcat -c copy all.mp4`,
        2
      ]
    },
    check: `frames() { ${FRAMES}; }; [ $(frames out/*) = $(frames theirs/all.mp4) ]`
  }
}

const SET_UP: Readonly<Record<string, Row>> = {
  import: {
    title: '`image import`',
    sizes: [8, 512],
    unit: 'MiB',
    setup: './make-image $N >image.tar',
    ours: 'nightshift image import image.tar --name localhost/large:1',
    peers: { '`tar -x` and `sha256sum`': ['tar -xf image.tar -C theirs; sha256sum theirs/*; sync -f theirs', 2] },
    check: 'nightshift image list | grep -q large'
  },
  start: {
    title: '`up`, and a first `map`',
    sizes: [1, 100],
    unit: 'commands',
    setup: 'true',
    nodes: 'none',
    ours: 'nightshift up >&2; seq $N | nightshift map true',
    peers: { 'HyperQueue, with its start': ['seq $N | $HYPERQUEUE_PYTHON ~/hyperqueue-map.py true', 2] },
    check: 'true'
  }
}

export const ROWS: Readonly<Record<string, Row>> = { ...JOBS, ...COMMANDS, ...ENGINES, ...SET_UP }
