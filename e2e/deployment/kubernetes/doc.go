// Package kubernetes tests the Helm chart and the Kubernetes provider against a real API server; kubetest is its harness.
//
// The tests skip with the reason unless .ci/install-kubernetes has run.
package kubernetes
