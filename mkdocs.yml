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
      - migration.md
  - Write programs:
      - names.md
      - living.md
      - wrappers.md
      - liveness.md
      - autoclean.md
      - pytest.md
  - Operate:
      - cluster.md
      - failover.md
      - changing.md
      - by-hand.md
      - deployment.md
      - tls.md
      - access.md
      - monitoring.md
      - undo.md
      - backups.md
      - recovery.md
      - troubleshooting.md
  - Reference:
      - python.md
      - hearthd.md
      - nsctl.md
      - http.md
      - pyro-api.md
      - metrics.md
      - limits.md
      - compatibility.md
      - stability.md
      - CHANGELOG.md
  - Background:
      - concepts.md
      - replication.md
      - testing.md
      - performance.md
      - SECURITY.md
