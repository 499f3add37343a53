// Package accountdoc writes accounts, associations, users and QOS as the documents of slurmdbd's REST endpoints, in v0.0.42.
//
// Invariants: the records and the inherited values are those that sacctmgr shows. A limit that Muster lacks is unlimited, and every
// id is 0.
//
// It is called by package rest. It never asks the cluster.
package accountdoc
