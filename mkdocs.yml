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

nav:
  - Home:
      - Contents: README.md
      - Overview: overview.md
      - install.md
      - changelog.md
  - Tutorials:
      - tutorials/first-cluster.md
  - Guides:
      - Test your application:
          - existing-suite.md
          - testing.md
          - test-faults.md
          - exploring.md
          - targets.md
          - test-other-languages.md
      - Start and connect:
          - running.md
          - moving-in.md
          - cli.md
          - containers.md
          - kubernetes.md
      - Protect your data:
          - durability.md
          - persistence.md
          - backups.md
          - security.md
          - verify.md
      - Operate:
          - changing.md
          - balancing.md
          - monitoring.md
          - memory.md
          - performance.md
          - upgrading.md
          - outgrowing.md
      - Repair:
          - recovery.md
          - troubleshooting.md
      - Plan and experiment:
          - plan.md
          - lab.md
          - experiments.md
          - simulation.md
  - Explanation:
      - concepts.md
      - explanation/failover.md
      - explanation/ownership.md
      - explanation/glossary.md
  - Reference:
      - Interfaces:
          - reference/command-line.md
          - reference/success.md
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
      - Tests:
          - reference/fixtures.md
          - reference/faults.md
          - reference/exploration.md
      - Clusters:
          - reference/servers.md
          - reference/containers.md
          - reference/replication.md
          - reference/resharding.md
          - reference/backups.md
      - Tools:
          - reference/simulation.md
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
