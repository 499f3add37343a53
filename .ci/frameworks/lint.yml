# Checkers of Python code, for make lint-python.
channels: [conda-forge, nodefaults]
dependencies:
  - python=3.12
  - ruff=0.16
  - mypy=1.20
