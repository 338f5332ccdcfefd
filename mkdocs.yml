# The manual as a site: `make docs`. Paths are relative to the repository's root, see the hook.
site_name: Peat for Kubernetes
site_dir: target/site
hooks: [packaging/site/hook.py]

theme:
  name: material
  font: false
  features: [navigation.footer, search.highlight, toc.integrate]
  palette: { primary: teal }
plugins:
  # With the default boost, one word in a heading outranks a whole error message.
  - search: { fields: { title: { boost: 5 } }, pipeline: [stopWordFilter] }
  - offline
extra_css: [packaging/site/style.css]
extra:
  polyfills: [assets/iframe-worker.js]
markdown_extensions:
  - toc: { permalink: true }
  - pymdownx.highlight
  - pymdownx.superfences

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

# Every other page must be in the navigation.
not_in_nav: |
  /docs/adr/0*.md
  /packaging/
  /tests/
  # Released alerts and findings print these paths.
  /docs/operations.md
  /docs/operator-install.md
  /docs/operator.md
  /docs/workload-agent.md

nav:
  - Overview: README.md
  - Find your task: docs/README.md
  - Get started:
      - Two nodes on one machine: docs/two-nodes.md
      - Install from a release: docs/install.md
      - Your first mesh: docs/kubernetes/first-mesh.md
      - Concepts: docs/concepts.md
      - Platforms: docs/platforms.md
  - Write applications:
      - docs/apps/first-application.md
      - docs/apps/applications.md
      - docs/apps/queries.md
      - docs/apps/consistency.md
      - docs/apps/first-sync.md
      - docs/apps/testing.md
      - docs/apps/files.md
      - docs/apps/fleets.md
      - docs/operate/import.md
      - Client libraries:
          - docs/apps/client-libraries.md
          - Go: clients/go/README.md
          - Python: clients/python/README.md
          - Rust: clients/rust/README.md
          - TypeScript: clients/typescript/README.md
      - examples/README.md
  - Run in Kubernetes:
      - docs/kubernetes/install.md
      - docs/kubernetes/sidecars.md
      - docs/kubernetes/persistence.md
      - docs/kubernetes/sites.md
      - docs/kubernetes/deliveries.md
      - docs/kubernetes/artifacts.md
      - docs/kubernetes/network-policies.md
      - docs/kubernetes/clouds.md
      - docs/kubernetes/gitops.md
      - docs/kubernetes/air-gap.md
      - docs/kubernetes/kubectl-peat.md
      - docs/kubernetes/dashboard.md
      - docs/kubernetes/node-chart.md
  - Run on machines:
      - docs/operate/configuration.md
      - docs/operate/discovery.md
      - docs/operate/thin-links.md
      - docs/operate/paths.md
      - docs/operate/proxy.md
      - docs/operate/parts.md
  - Run workloads:
      - docs/workloads/peat-agent.md
      - docs/workloads/manifests.md
      - docs/workloads/fleet.md
      - docs/workloads/machines.md
      - docs/workloads/upgrades.md
      - docs/workloads/images.md
      - docs/workloads/takeover.md
      - docs/workloads/monitoring.md
  - Bridge other systems:
      - docs/bridge/tutorial.md
      - docs/bridge/messages.md
      - docs/bridge/telemetry.md
      - docs/bridge/postgres.md
      - docs/bridge/operate.md
  - Go to production:
      - docs/kubernetes/production.md
      - docs/security.md
      - docs/operate/storage.md
      - docs/operate/memory.md
      - docs/operate/clocks.md
      - docs/operate/guarantees.md
      - docs/operate/backup.md
      - docs/operate/monitoring.md
      - docs/upgrading.md
  - Fix a problem:
      - docs/troubleshooting.md
      - Findings: docs/reference/findings.md
      - docs/operate/alerts.md
  - Reference:
      - docs/reference/flags.md
      - docs/reference/bridge.md
      - API: docs/reference/api.md
      - docs/reference/custom-resources.md
      - docs/reference/chart-values.md
      - docs/reference/metrics.md
      - docs/reference/documents.md
      - docs/reference/kubernetes.md
      - docs/reference/nodes.md
      - docs/reference/security.md
      - docs/reference/workloads.md
      - docs/reference/images.md
      - docs/reference/deployments.md
      - docs/reference/deliveries.md
      - docs/reference/orders.md
      - docs/reference/compatibility.md
      - docs/reference/other-ways.md
      - Migration: docs/reference/migration.md
      - docs/reference/attachments.md
      - docs/reference/uds-remote-agent.md
      - docs/reference/glossary.md
      - CHANGELOG.md
  - Contribute:
      - CONTRIBUTING.md
      - Report a vulnerability: SECURITY.md
      - docs/internals/architecture.md
      - docs/internals/protocol.md
      - docs/internals/files.md
      - docs/internals/path-of-an-order.md
      - docs/internals/deliveries.md
      - docs/internals/benchmarks.md
      - docs/internals/fuzzing.md
      - docs/internals/releasing.md
      - docs/adr/README.md
