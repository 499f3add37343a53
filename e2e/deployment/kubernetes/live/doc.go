// Package live tests the chart, the image and the provider together on a Kubernetes cluster of five machines, each with a
// real kubelet, containerd and runc. `make test-kubernetes` runs it as root inside sandbox.sh; elsewhere it skips.
//
// The cluster has no kube-proxy and no CoreDNS. The test answers for the names of Services and pods from the EndpointSlices,
// and treats every Service as headless. Nothing is pulled from a registry.
package live
