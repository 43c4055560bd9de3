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

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [python]
          options:
            filters: ["!^_"]
            heading_level: 3
            inherited_members: true
            merge_init_into_class: true
            separate_signature: true
            show_attribute_values: false
            show_labels: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false

nav:
  - Overview: index.md
  - Start:
      - install.md
      - getting-started.md
      - guides/move-from-pyro.md
  - Write programs:
      - guides/register-and-look-up.md
      - guides/worker-pools.md
      - reference/wrappers.md
      - guides/dead-programs.md
      - guides/autoclean.md
      - guides/pytest.md
  - Operate:
      - guides/set-up-a-cluster.md
      - guides/client-failover.md
      - guides/change-a-cluster.md
      - guides/cluster-without-ansible.md
      - guides/run-as-a-service.md
      - guides/tls.md
      - guides/access-control.md
      - guides/monitoring.md
      - guides/undo-a-removal.md
      - guides/backup-and-restore.md
      - guides/lost-nodes.md
      - guides/troubleshooting.md
  - Reference:
      - reference/python.md
      - reference/hearthd.md
      - reference/nsctl.md
      - reference/http.md
      - reference/pyro-api.md
      - reference/metrics.md
      - reference/limits.md
      - reference/compatibility.md
      - reference/stability.md
      - CHANGELOG.md
  - Background:
      - concepts.md
      - internals/replication.md
      - internals/testing.md
      - internals/performance.md
      - SECURITY.md
