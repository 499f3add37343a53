// Package pods tests `muster host run`, the main process of Muster's pods, without Kubernetes. Each pod is process 1 of a PID
// namespace on a host of package hosts, so it has its own network and name, and can lose its volume or change its address.
package pods
