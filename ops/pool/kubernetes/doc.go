// Package kubernetes is the provider that runs each node of a pool as one pod, in the controllers' own namespace.
//
// A pod is a copy of the pool's PodTemplate, which owns it, so removing the template removes the pods. The pod in turn owns
// the Secret with its join token. A pod's name is a function of the cluster, the pool, the node and the request: a repeated
// call cannot double a pod, and a pod of one request never has the name of another's.
//
// The provider sees only pods that carry the labels of its cluster and pool, and never reads a Secret. Its service account needs
//
//	pods:         create, list, delete
//	secrets:      create
//	podtemplates: get
//	nodes:        list (optional, to follow cordons)
//
// Only muster-controller links this package. It uses client-go's REST client, because the typed clients link every API group.
//
// It is not meant for other programs.
package kubernetes
