# The manual as a site. `make docs` builds it into site/, and fails on any warning.
site_name: Raftyard
site_description: Replicated state machines in Python
strict: true
hooks: [docs/tools/hooks.py]
extra_css: [tools/site.css]
exclude_docs: |
  *.py
  __pycache__/
not_in_nav: |
  /repository/
  /decisions/0*
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false # the site requests nothing from other hosts
  features:
    - content.code.copy
    - navigation.footer
    - navigation.sections
    - navigation.tabs
    - search.highlight
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: material/weather-night, name: Dark colours}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: {icon: material/weather-sunny, name: Light colours}

markdown_extensions:
  - attr_list
  - mkdocs-click
  - pymdownx.highlight
  - pymdownx.superfences
  - tables
  - toc:
      permalink: true
      toc_depth: 3
      # The same anchors as in a repository's own view of the pages.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

plugins:
  - search:
      separator: '[\s\-,:;!=\[\]()"`/]+|\.(?!\d)'
  - mkdocstrings:
      handlers:
        python:
          paths: [.]
          options:
            extensions: [docs.tools.signatures]
            preload_modules: [consensus]
            docstring_section_style: list
            docstring_options:
              returns_multiple_items: false
              returns_named_value: false
              warn_missing_types: false
              warn_unknown_params: false
            group_by_category: false
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_if_no_docstring: true
            show_labels: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
            line_length: 80

nav:
  - Home: README.md
  - Library:
      - Tutorial: TUTORIAL.md
      - Guides:
          - MACHINES.md
          - CALLS.md
          - TIME.md
          - RECIPES.md
          - TABLES.md
          - SQLITE.md
          - DBAPI.md
          - ORM.md
          - TESTING.md
          - VERSIONS.md
          - HOSTING.md
          - SERVICE.md
          - MONITORING.md
          - BACKUP.md
          - INSPECTION.md
          - FAILURES.md
          - TROUBLESHOOTING.md
          - PYSYNCOBJ.md
          - EXTENDING.md
          - Examples: repository/examples/README.md
      - Explanations:
          - CONCEPTS.md
          - GUARANTEES.md
          - ALTERNATIVES.md
      - Reference:
          - Overview: REFERENCE.md
          - reference/replica.md
          - reference/options.md
          - reference/machines.md
          - reference/context.md
          - reference/calls.md
          - reference/operations.md
          - reference/errors.md
          - reference/types.md
          - reference/statemachines.md
          - reference/sqlite.md
          - reference/dbapi.md
          - reference/testing.md
          - reference/nodes.md
          - reference/engines.md
          - reference/syncobj.md
          - The raftyard command: reference/commands.md
          - TYPES.md
          - HTTP.md
          - FILES.md
  - kvstore:
      - Tutorial:
          - Start a cluster: KVSTORE.md
          - 中文: KVSTORE.zh-CN.md
      - Guides:
          - DEPLOYMENT.md
          - OPERATIONS.md
          - KUBERNETES.md
          - CONSOLE.md
      - Reference:
          - CONFIGURATION.md
          - COMPATIBILITY.md
          - reference/kvstore.md
  - chaos:
      - Guide: CHAOS.md
      - Reference:
          - reference/chaos.md
      - Results:
          - results/REPLAYED_BUGS.md
  - Project:
      - PERFORMANCE.md
      - UPGRADING.md
      - repository/CHANGELOG.md
      - GLOSSARY.md
      - ARCHITECTURE.md
      - decisions/README.md
      - repository/CONTRIBUTING.md
      - 中文说明: repository/README.zh-CN.md
