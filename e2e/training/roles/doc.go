// Package roles tests jobs with roles and services on local clusters: examples/rl under faults, and changes of a running service.
package roles
