# The manual as a site. `make docs` builds it with Zensical, which reads this file, and fails on any warning.
site_name: Hearth
site_description: A replicated name server for Pyro4 and Pyro5
# scripts/docs/build.py copies the pages there.
docs_dir: target/manual
site_dir: target/site
# Links then also work without a web server.
use_directory_urls: false

theme:
  # The theme's fonts would come from another server.
  font: false
  features: [content.code.copy, navigation.sections, navigation.footer, search.highlight]
  palette:
    primary: brown

extra_css: [site.css]

markdown_extensions:
  - attr_list
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      toc_depth: 3
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

plugins:
  - search

nav:
  - Overview: index.md
  - Start:
      - install.md
      - getting-started.md
      - concepts.md
      - guides/move-from-pyro.md
  - Write programs:
      - guides/register-and-look-up.md
      - guides/wait-and-watch.md
      - guides/dead-programs.md
      - guides/power-cuts.md
      - guides/worker-pools.md
      - guides/standbys.md
      - guides/find-or-start-a-name-server.md
      - guides/pytest.md
  - Deploy:
      - guides/run-as-a-service.md
      - guides/containers.md
      - guides/kubernetes.md
      - guides/set-up-a-cluster.md
      - guides/cluster-directory.md
      - guides/cluster-without-ansible.md
      - guides/client-failover.md
      - guides/learners.md
  - Secure:
      - guides/tls.md
      - guides/certificates-and-keys.md
      - guides/access-control.md
      - guides/one-machine-one-prefix.md
  - Operate:
      - guides/monitoring.md
      - guides/web-page.md
      - guides/troubleshooting.md
      - guides/change-a-cluster.md
      - guides/upgrade-a-cluster.md
      - guides/undo-a-removal.md
      - guides/backup-and-restore.md
      - guides/lost-nodes.md
      - guides/uninstall.md
  - Reference:
      - reference/python.md
      - reference/hearthd.md
      - reference/nsctl.md
      - reference/http.md
      - reference/pyro-api.md
      - reference/wrappers.md
      - reference/health-checks-and-leases.md
      - reference/cluster.md
      - reference/failover.md
      - reference/import-and-export.md
      - reference/snapshots-and-recovery.md
      - reference/access-rules.md
      - reference/metrics.md
      - reference/cluster-health.md
      - reference/alerts.md
      - reference/limits.md
      - reference/compatibility.md
      - reference/platforms.md
      - reference/building.md
      - reference/stability.md
  - Internals:
      - internals/replication.md
      - internals/guarantees.md
      - internals/performance.md
  - Project:
      - CHANGELOG.md
      - SECURITY.md
