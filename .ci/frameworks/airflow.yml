# The Airflow that the operator in rpc/python is tested with, for make test-airflow.
channels: [conda-forge, nodefaults]
dependencies:
  - python=3.12
  - apache-airflow=3.1.8
  - sqlalchemy=2.0 # Its sqlalchemy-utils fails to import with 2.1.
  - pip
  - setuptools
