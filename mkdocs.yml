# The manual's site, which `python -m deploy.manual.site` builds with Zensical. CONTRIBUTING.md says what belongs in each part.
site_name: hashslot
site_description: A Redis-compatible cluster that you can pip install

theme:
  name: material
  font: false  # The default fonts would be loaded from the internet.
  features: [navigation.footer, navigation.sections, navigation.tabs, search.highlight]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}

plugins:
  - search:
      separator: '[\s\-,:()\[\]"`/]+'  # Not the dot, which belongs to names such as JSON.SET.

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}  # The anchors that GitHub gives.

validation:
  absolute_links: warn
  anchors: warn
  omitted_files: warn
  unrecognized_links: warn

nav:
  - Home:
      - Contents: README.md
      - Overview: overview.md
      - changelog.md
  - Tutorials:
      - tutorials/first-cluster.md
      - tutorials/find-a-bug.md
      - tutorials/log-to-cluster.md
  - Guides:
      - Test your application:
          - testing.md
          - test-seed-data.md
          - test-options.md
          - targets.md
          - test-time.md
          - test-migration.md
          - test-environment.md
          - test-without-pytest.md
          - test-other-languages.md
      - Inject faults in tests:
          - test-faults.md
          - test-lost-writes.md
          - test-errors.md
          - test-resharding.md
          - test-sentinel.md
          - maintenance-notifications.md
      - Find bugs automatically:
          - exploring.md
          - exploring-fixes.md
          - exploring-suites.md
          - exploring-without-pytest.md
      - Start and connect:
          - running.md
          - single-server.md
          - cli.md
          - containers.md
          - replace-image.md
          - kubernetes.md
      - Change a cluster:
          - admin.md
          - nodes.md
          - balancing.md
          - outgrowing.md
      - Protect your data:
          - durability.md
          - persistence.md
          - backups.md
          - security.md
          - tls.md
          - verify.md
          - verify-existing.md
      - Operate:
          - memory.md
          - monitoring.md
          - performance.md
          - caching.md
      - Repair:
          - recovery.md
          - troubleshooting.md
      - Plan a cluster:
          - plan.md
          - plan-tests.md
          - plan-ci.md
      - Experiment with real nodes:
          - lab.md
          - lab-cache.md
          - lab-traffic.md
          - lab-existing.md
          - lab-recording.md
      - Simulate:
          - simulation.md
          - simulation-scenarios.md
          - simulation-hot-keys.md
          - simulation-rebalance.md
  - Explanation:
      - concepts.md
      - explanation/failover.md
      - explanation/ownership.md
      - explanation/durability.md
      - explanation/glossary.md
  - Reference:
      - Interfaces:
          - reference/command-line.md
          - api.md
          - reference/pytest-options.md
          - settings.md
          - reference/commands.md
      - Compatibility and features:
          - compatibility.md
          - limits.md
          - scripts.md
          - search.md
          - time-series.md
      - Tests in detail:
          - reference/fixtures.md
          - reference/clock.md
          - reference/faults.md
          - reference/control-port.md
          - reference/exploration-runs.md
          - reference/exploration.md
          - reference/exploration-suites.md
      - Clusters in detail:
          - reference/servers.md
          - reference/success.md
          - reference/client.md
          - reference/containers.md
          - reference/kubernetes.md
          - reference/resharding.md
          - reference/balancing.md
          - reference/migration.md
          - reference/replication.md
          - reference/discarded-keys.md
          - reference/persistence.md
          - reference/backups.md
          - reference/security.md
          - reference/memory.md
          - reference/monitoring.md
          - reference/performance.md
      - Tools in detail:
          - reference/plan.md
          - reference/lab.md
          - reference/simulation.md
          - reference/verify.md
      - For contributors:
          - internals/architecture.md
          - internals/contributing.md
          - internals/node.md
          - internals/cluster.md
          - internals/ownership.md
          - internals/rules.md
          - internals/compatibility.md
          - internals/tests.md
          - internals/benchmarks.md
          - internals/lab-format.md
          - internals/packaging.md
