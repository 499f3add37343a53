# Checkers of the GitHub workflows and of CI's scripts, for make lint-ci.
channels: [conda-forge, nodefaults]
dependencies:
  - actionlint=1.7
  - shellcheck
