/** The sidebar: sections, their groups, and each page's title by its path in the repository. */
export const SECTIONS = {
  Guides: {
    Start: {
      'README.md': 'Overview',
      'docs/installation.md': 'Installation',
      'docs/tutorial.md': 'Tutorial',
      'docs/lab.md': 'From your script to checked results',
      'docs/concepts.md': 'Concepts and alternatives',
      'docs/troubleshooting.md': 'Troubleshooting'
    },
    'Your own machines': {
      'docs/map.md': 'Commands on many files',
      'docs/command-jobs.md': 'Conflicts and interruptions',
      'docs/gpus.md': 'GPUs',
      'docs/python.md': 'Python functions',
      'docs/python-environments.md': 'Python environments'
    },
    Jobs: {
      'docs/submitters.md': 'Submitting',
      'docs/open-jobs.md': 'Open jobs',
      'docs/pipelines.md': 'Pipelines',
      'docs/examples.md': 'Examples',
      'docs/dashboard.md': 'Dashboard',
      'docs/engines.md': 'Partitioners and assemblers',
      'docs/media.md': 'Media',
      'docs/sources.md': 'Sources and destinations',
      'docs/buckets.md': 'Large jobs in buckets',
      'docs/receipts.md': 'Receipts'
    },
    Apps: {
      'docs/apps.md': 'Writing an app',
      'docs/bring-your-own.md': 'Your script or Dockerfile',
      'docs/comparing.md': 'Comparing results',
      'docs/models.md': 'Models and other assets',
      'docs/warm-apps.md': 'Warm apps',
      'docs/bytenite.md': 'Coming from ByteNite'
    },
    'Volunteers and operators': {
      'docs/browsers.md': 'Lending from a browser',
      'docs/workers.md': 'Workers',
      'docs/operators.md': 'Coordinators',
      'docs/scaling.md': 'Slurm and scaling',
      'docs/kubernetes.md': 'Kubernetes',
      'docs/ephemeral-workers.md': 'Ephemeral workers',
      'docs/hardening.md': 'Hardening',
      'docs/upgrading.md': 'Upgrading'
    }
  },
  Reference: {
    Reference: {
      'docs/cli.md': 'Commands',
      'docs/api.md': 'HTTP API and client',
      'docs/embedding.md': 'Embedding nodes',
      'docs/codes.md': 'Error codes',
      'docs/limits.md': 'Limits',
      'docs/paths.md': 'Paths and approvals',
      'docs/through.md': 'Comparing other formats',
      'docs/platforms.md': 'Platforms',
      'docs/security.md': 'Threat model',
      'docs/figures.md': 'Figures',
      'CHANGELOG.md': 'Changelog'
    }
  },
  Internals: {
    Internals: {
      'ARCHITECTURE.md': 'Architecture',
      'docs/verification.md': 'Verification',
      'src/coordinator/verification/collusion/README.md': 'Collusion rules',
      'docs/command-protocol.md': 'Protocol of command jobs',
      'docs/testing.md': 'Testing',
      'docs/dependencies.md': 'Dependencies',
      'CONTRIBUTING.md': 'Contributing'
    }
  }
}

export const LISTED = Object.values(SECTIONS).flatMap(groups => Object.values(groups).flatMap(Object.keys))

/** A directory's README is its index. */
export function sitePathOf(path) {
  return path.replace(/(^|\/)README\.md$/, '$1index.md')
}
