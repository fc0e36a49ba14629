# The manual as a site: "make docs". hooks.py takes the navigation from docs/README.md.
site_name: queen
site_description: Background jobs and ordered events in PostgreSQL
docs_dir: ../../docs
site_dir: ../../build/site
use_directory_urls: false
hooks: [hooks.py]
watch: [../../CHANGELOG.md, ../../examples, site.css]
extra_css: [site.css]
extra:
  generator: false

theme:
  name: material
  font: false # readers' browsers ask no other host
  logo: favicon.svg
  favicon: favicon.svg
  features: [navigation.tabs, navigation.sections, navigation.footer, content.code.copy]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: deep purple
      accent: deep purple
      toggle: {icon: material/weather-night, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: deep purple
      accent: deep purple
      toggle: {icon: material/weather-sunny, name: Switch to light mode}

plugins:
  - search:
      separator: '[\s\-.,()]+' # so that "enqueue" finds "queen.enqueue(…)"

markdown_extensions:
  - toc: {permalink: true}
  - pymdownx.highlight:
      extend_pygments_lang: [{name: php-inline, lang: php, options: {startinline: true}}]
  - pymdownx.superfences
