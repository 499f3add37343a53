// Package examples runs the API clients in the repository's examples directory against a real cluster, with a service token.
// The curl and grpcurl examples are in the API guide, which e2e/interfaces/manual runs.
// It also runs the training recipes for Lightning, Accelerate and JAX; e2e/training/pytorch runs those for PyTorch.
package examples
