// Scripts written from the last release's manual: manual.sh has them, and recorded/ what they printed with it.
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { QUIET_MINIO } from '../support/data-servers.ts'
import type { UserMachines } from '../support/user-machines.ts'

export interface Script {
  readonly name: string
  readonly text: string
}

const QUIET = Object.entries(QUIET_MINIO)
  .map(([name, value]) => `${name}=${value}`)
  .join(' ')

const HELPERS = `
status() { echo "exit $?"; }
show() { find . -type f | sort | xargs -d '\\n' tail -v -n +1; }
with_executor() { PYTHONPATH=$INSTALLATION/python/src:$DEPENDENCIES "$(realpath "$DEPENDENCIES/../python")" "$@"; }
last_job() { nightshift job list --output json | jq -r '.jobs | max_by(.createdAt) | .id'; }
busybox_image() {
  mkdir -p image/root/{bin,data,etc,home/ada}
  cp /usr/bin/busybox image/root/bin
  for name in sh cat date id; do ln -s busybox image/root/bin/$name; done
  echo seed >image/root/data/seed
  echo 'ada:x:1000:1000::/home/ada:/bin/sh' >image/root/etc/passwd
  tar -C image/root --owner 0 --group 0 -cf image/layer.tar .
  jq -n --argjson config "$2" --arg arch "$(dpkg --print-architecture)" --arg id "$(sha256sum <image/layer.tar)" \\
    '{architecture: $arch, os: "linux", $config, rootfs: {type: "layers", diff_ids: ["sha256:" + $id[:64]]}}' >image/config.json
  echo '[{"Config": "config.json", "Layers": ["layer.tar"]}]' >image/manifest.json
  tar -C image -c manifest.json config.json layer.tar | nightshift image import - --name "$1" >/dev/null
}
with_lab() {
  nightshift coordinator --data lab --listen /ip4/127.0.0.1/tcp/14600 --profile local --no-dht \\
    --allow-inner-sources >&2 &
  trap 'kill $(jobs -p)' EXIT
  until nightshift job list --data lab >/dev/null 2>&1; do kill -0 $! && sleep 0.2 || exit; done
}
in_bucket() { "$DEPENDENCIES/../rclone/bin/rclone" "$@"; }
with_bucket() {
  mkdir -p s3/data
  export RCLONE_CONFIG_S3_{TYPE=s3,PROVIDER=Minio,ACCESS_KEY_ID=tester,SECRET_ACCESS_KEY=a-secret-of-the-tests}
  export RCLONE_CONFIG_S3_ENDPOINT=http://127.0.0.1:19000
  MINIO_ROOT_USER=tester MINIO_ROOT_PASSWORD=a-secret-of-the-tests ${QUIET} \\
    "$DEPENDENCIES/../minio/bin/minio" server s3 --address 127.0.0.1:19000 --quiet >&2 &
  until curl -sf $RCLONE_CONFIG_S3_ENDPOINT/minio/health/cluster; do kill -0 $! && sleep 0.1 || exit; done
  printf a-secret-of-the-tests >s3/key
  nightshift secret set bucket --data lab --access-key tester --secret-key-file s3/key \\
    --param endpoint=$RCLONE_CONFIG_S3_ENDPOINT >/dev/null
}`

export const RESULTS_FILE = join(import.meta.dirname, 'recorded/scripts.json')

export function manualScripts(): Script[] {
  const sections = readFileSync(join(import.meta.dirname, 'manual.sh'), 'utf8').split(/^## /m)
  return sections.slice(1).map(section => {
    const [name = '', ...lines] = section.split('\n')
    return { name, text: lines.join('\n') }
  })
}

/**
 * Runs a script in a directory of its own. Messages on standard error are no interface, and only help a diagnosis.
 * @param prelude shell lines that come first
 */
export async function runScript(machines: UserMachines, { name, text }: Script, prelude = '') {
  const installation = 'INSTALLATION=$(dirname "$(readlink -f "$(command -v nightshift)")")/../..'
  // before the prelude, which may put a release into PATH
  const dependencies = `${installation}; DEPENDENCIES=$INSTALLATION/node_modules/.cache/nightshift/executor-deps`
  const cwd = `script-${name.replaceAll(/\W+/g, '-')}`
  return await machines.run([dependencies, prelude, installation, HELPERS, text].join('\n'), { cwd })
}
