/** An image, and a script that Podman and Nightshift run in it. The base has BusyBox, bash and two time zones. */
export interface Idiom {
  readonly name: string
  readonly dockerfile: string
  readonly script: string
  /** further files of the app */
  readonly files?: readonly string[]
  /** if the runs differ: what `app test` says about it */
  readonly difference?: RegExp
  /** `image import` cannot know that, since it depends on the app */
  readonly isOfApp?: true
}

const USER = `RUN echo app:x:1000:1000::/home/app:/bin/sh >> /etc/passwd && echo app:x:1000: >> /etc/group
  RUN mkdir -m 750 /home/app && chown app:app /home/app`
const sh = (script: string): string => `#!/bin/sh\n${script}\n`

export const IDIOMS: readonly Idiom[] = [
  // users and modes
  {
    name: 'a private home with a model',
    dockerfile: `${USER}\nUSER app\nRUN umask 077 && mkdir ~/models && echo weights > ~/models/m.bin`,
    script: sh('cat ~/models/m.bin; whoami; echo $HOME')
  },
  {
    name: 'pip install --user',
    dockerfile: `${USER}\nUSER 1000\nENV PATH=/home/app/.local/bin:$PATH
      RUN mkdir -p ~/.local/bin && printf '#!/bin/sh\\necho tool $1' > ~/.local/bin/tool && chmod 700 ~/.local/bin/tool`,
    script: sh('tool ran; mkdir -p ~/.cache/tool && echo cached > ~/.cache/tool/x && cat ~/.cache/tool/x')
  },
  {
    name: 'COPY --chown outside the home',
    dockerfile: `${USER}\nCOPY --chown=app:app --chmod=600 data.txt /opt/site/data.txt\nUSER app:app`,
    script: sh('cat /opt/site/data.txt')
  },
  {
    name: 'a uid without an account',
    dockerfile: 'RUN mkdir -m 700 /srv && echo own > /srv/f && chown -R 10001 /srv\nUSER 10001:10001',
    script: sh('cat /srv/f')
  },
  {
    name: 'conda in the home of root',
    dockerfile: `ENV HOME=/root PATH=/root/miniconda3/bin:$PATH
      RUN mkdir -p /root/miniconda3/bin && printf '#!/bin/sh\\necho conda' > /root/miniconda3/bin/conda && chmod 744 /root/miniconda3/bin/conda`,
    script: sh('conda; echo rc > ~/.condarc; cat ~/.condarc')
  },
  {
    name: 'a large model cache in the home',
    dockerfile: `${USER}\nUSER app\nRUN mkdir -p ~/.cache/hub && head -c 40000000 /dev/zero > ~/.cache/hub/model`,
    script: sh('wc -c < ~/.cache/hub/model; mkdir ~/.cache/fonts && echo written')
  },
  {
    name: 'data downloaded into the home of root',
    dockerfile: 'RUN mkdir /root/nltk_data && echo punkt > /root/nltk_data/list',
    script: sh('cat ~/nltk_data/list'),
    difference: /HOME is \/tmp.*ENV HOME=\/root/
  },
  { name: 'a check for root', dockerfile: 'USER root', script: sh('id -u'), difference: /unprivileged user/ },
  {
    name: 'a service account',
    dockerfile: 'RUN echo postgres:x:999:0::/:/bin/sh >> /etc/passwd',
    script: sh('id postgres'),
    difference: /only account/
  },
  // volumes
  {
    name: 'rules in a volume',
    dockerfile: 'RUN mkdir -p /data/rules && echo spam > /data/rules/a && echo eggs > /data/rules/b\nVOLUME /data',
    script: sh('find /data -type f | sort | xargs cat')
  },
  {
    name: 'a volume that is changed',
    dockerfile:
      'RUN mkdir -p /var/lib/db && echo 1 > /var/lib/db/rows && ln -s rows /var/lib/db/now\nVOLUME ["/var/lib/db"]',
    script: sh('cd /var/lib/db; echo 2 >> now; touch new; cat rows; mv rows old; ls')
  },
  {
    name: 'an empty volume',
    dockerfile: 'VOLUME /work /tmp',
    script: sh('echo x > /work/x; cp /work/x /tmp; cat /tmp/x')
  },
  {
    name: 'a volume in the home',
    dockerfile: `${USER}\nUSER app\nWORKDIR /home/app/code\nRUN mkdir ~/.local && echo rc > ~/.rc\nVOLUME /home/app/.local/`,
    script: sh('pwd; cat ../.rc; echo x > ~/.local/x; ls ~/.local')
  },
  {
    name: 'a volume behind a symlink',
    dockerfile: 'RUN mkdir -p /mnt/store && echo kept > /mnt/store/f && ln -s /mnt/store /store\nVOLUME /store',
    script: sh('cat /store/f; echo more > /store/g; cat /store/g')
  },
  {
    name: 'a reference genome in a volume',
    dockerfile: 'RUN mkdir /ref && head -c 40000000 /dev/zero > /ref/genome.fa && echo chr1 > /ref/names\nVOLUME /ref',
    script: sh('wc -c < /ref/genome.fa; cp /ref/names /ref/genome.fai; cat /ref/genome.fai')
  },
  {
    name: 'a large database in a volume',
    dockerfile: 'RUN mkdir /db && head -c 40000000 /dev/zero > /db/main\nVOLUME /db',
    script: sh('echo row >> /db/main && echo written'),
    difference: /only 32 MiB .* \/db are writable/
  },
  // the working directory
  { name: 'WORKDIR', dockerfile: 'WORKDIR /usr/src/tool\nCOPY data.txt .', script: sh('pwd; cat data.txt') },
  { name: 'WORKDIR /app', dockerfile: 'WORKDIR /app\nCOPY data.txt .', script: sh('pwd; cat data.txt') },
  {
    name: 'WORKDIR and an app with several files',
    dockerfile: 'WORKDIR /code',
    script: sh('pwd'),
    files: ['helper.sh'],
    difference: /WORKDIR \/code only if/
  },
  {
    name: 'output beside the program',
    dockerfile: 'WORKDIR /opt/tool',
    script: sh('echo log > run.log && cat run.log'),
    difference: /Read-only file system \(unlike in Docker/,
    isOfApp: true
  },
  // variables
  {
    name: 'ENV with spaces, dots and no value',
    dockerfile: 'ENV JAVA_OPTS="-Xmx1g -Dx=y" discovery.type=single-node EMPTY=""',
    script: '#!/bin/bash\nenv | grep -E "^(JAVA_OPTS|discovery|EMPTY)" | sort\n'
  },
  { name: 'ENV TZ', dockerfile: 'ENV TZ=Asia/Tokyo', script: sh('date -d @0 +%H') },
  {
    name: 'a time zone by symlink',
    dockerfile: 'RUN ln -sf /usr/share/zoneinfo/America/Chicago /etc/localtime',
    script: sh('date -d @0 +%H'),
    difference: /time zone is UTC/
  },
  { name: 'ENV LANG', dockerfile: 'ENV LANG=C', script: '#!/bin/bash\nword=é; echo ${#word} $LANG "$LC_ALL"\n' },
  {
    name: 'thread counts',
    dockerfile: 'ENV OMP_NUM_THREADS=4 PYTHONHASHSEED=42',
    script: sh('echo $OMP_NUM_THREADS $PYTHONHASHSEED')
  },
  {
    name: 'a random hash seed',
    dockerfile: 'ENV PYTHONHASHSEED=random',
    script: sh('echo $PYTHONHASHSEED'),
    difference: /ENV of PYTHONHASHSEED/
  },
  { name: 'ENV HOME=/app', dockerfile: 'ENV HOME=/app', script: sh('echo ~'), difference: /HOME is \/tmp, not \/app/ },
  // scripts
  {
    name: 'a bash script',
    dockerfile: 'LABEL shell=bash',
    script: '#!/bin/bash\nset -e\nn=0\nfor i in {1..10}; do if [[ $i -gt 5 ]]; then ((++n)); fi; done\necho $n\n'
  },
  {
    name: 'env bash with pipefail',
    dockerfile: 'SHELL ["/bin/bash", "-o", "pipefail", "-c"]',
    script: '#!/usr/bin/env bash\nset -euo pipefail\nlist=(a b); echo ${list[1]}\n(exit 7) | cat\n'
  },
  {
    name: 'an option in the #! line',
    dockerfile: 'LABEL shell=sh',
    script: '#!/bin/sh -e\necho before\nfalse\necho after\n'
  },
  {
    name: 'an ENTRYPOINT that activates an environment',
    dockerfile: `RUN printf '#!/bin/sh\\nexport ACTIVE=base\\nexec "$@"' > /entry.sh && chmod +x /entry.sh\nENTRYPOINT ["/entry.sh"]`,
    script: sh('echo env $ACTIVE'),
    difference: /ENTRYPOINT \/entry.sh does not run/
  },
  // files
  {
    name: 'links and deletions across layers',
    dockerfile: `RUN mkdir -p /opt/t-1.2/bin /opt/junk && echo v1 > /opt/t-1.2/bin/t && touch /opt/junk/a /tmp/build
      RUN ln -s t-1.2 /opt/t && ln /opt/t/bin/t /opt/hard && rm -r /opt/junk /tmp/build && mkdir /opt/junk`,
    script: sh('cat /opt/t/bin/t /opt/hard; find /opt /tmp | sort')
  },
  {
    name: 'assets in /tmp',
    dockerfile: 'COPY data.txt /tmp/assets/',
    script: sh('cat /tmp/assets/data.txt'),
    difference: /files in \/tmp are hidden/
  },
  {
    name: 'a model at /checkpoint',
    dockerfile: 'COPY data.txt /models/\nRUN ln -s /models /checkpoint',
    script: sh('cat /checkpoint/data.txt')
  }
]
