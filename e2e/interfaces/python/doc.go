// Package python tests the Python client in rpc/python, and its Airflow operator, against a real cluster. It has no code outside its tests.
package python
