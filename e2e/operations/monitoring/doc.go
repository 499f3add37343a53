// Package monitoring tests the files in ops/deploy/monitoring and the metric reference against a real Prometheus that scrapes a real
// cluster. It has no code outside its tests.
package monitoring
