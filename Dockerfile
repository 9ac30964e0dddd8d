# One image for the coordinator and its workers; see docs/kubernetes.md.
# The base needs Node.js, npm and apt.
ARG BASE_IMAGE=docker.io/library/node:26-bookworm-slim

FROM ${BASE_IMAGE} AS build
WORKDIR /src
COPY package.json package-lock.json ./
RUN npm ci --ignore-scripts --no-audit --no-fund
COPY . .
RUN npm run build && npm ci --omit=dev --ignore-scripts --no-audit --no-fund

FROM ${BASE_IMAGE}
# Debian packages for your commands
ARG PACKAGES="python3"
RUN apt-get update \
  && apt-get install -y --no-install-recommends bubblewrap ca-certificates tini ${PACKAGES} \
  && rm -rf /var/lib/apt/lists/* \
  && useradd --uid 10001 --user-group --create-home --home-dir /data nightshift \
  && ln -s /opt/nightshift/dist/cli/main.js /usr/local/bin/nightshift
COPY --from=build /src/package.json /src/LICENSE /opt/nightshift/
COPY --from=build /src/node_modules /opt/nightshift/node_modules
COPY --from=build /src/examples /opt/nightshift/examples
COPY --from=build /src/dist /opt/nightshift/dist
# GKE mounts the NVIDIA driver here, and sets no search paths
ENV PATH=${PATH}:/usr/local/nvidia/bin LD_LIBRARY_PATH=/usr/local/nvidia/lib64
USER 10001:10001
WORKDIR /data
# tini reaps the processes that tasks orphan
ENTRYPOINT ["tini", "--", "nightshift"]
