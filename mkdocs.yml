# `make site` builds the manual into build/site. The navigation comes from docs/README.md, through the hooks.
site_name: Wingbeat
site_description: A back end for the Flyte 2 SDK and CLI, on one machine, Slurm or Kubernetes
site_dir: build/site
strict: true
hooks: [scripts/site_hooks.py]
watch: [CHANGELOG.md, benchmarks/README.md]

not_in_nav: |
  /decisions/
  /development/

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false  # Web fonts would come from another host.
  icon: {logo: material/bird}
  features: [navigation.tabs, navigation.sections, navigation.footer, search.highlight, content.code.copy]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: indigo
      toggle: {icon: material/weather-night, name: Use the dark theme}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: indigo
      toggle: {icon: material/weather-sunny, name: Use the light theme}
extra_css: [assets/site.css]

markdown_extensions:
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}  # GitHub's anchors
  - pymdownx.highlight
  - pymdownx.tasklist: {custom_checkbox: true}
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format
