// Package kubetest runs a real Kubernetes control plane for one test: etcd, kube-apiserver with RBAC, and on request some
// controllers of kube-controller-manager. No pod runs unless the test adds a scheduler and a kubelet.
//
// Every program gets an environment of its own, so neither the user's kubeconfig nor the variables of a surrounding pod can
// point a test at another cluster.
//
// It is not meant for other programs.
package kubetest
