// Package reconcile decides what a node does next: Reconcile compares the controllers' orders with the attempts and steps on the node,
// and returns actions.
//
// It is pure. The agent carries the actions out, and so do the models that test the protocol in virtual time.
package reconcile
