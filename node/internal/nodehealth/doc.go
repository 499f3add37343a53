// Package nodehealth combines everything that finds node conditions: the agent's own checks, the watchers of GPUs, links and file
// systems, and the site's checks. It also carries out repairs and the tests after a failure.
//
// A new source of conditions writes to Monitor.Conditions, is created in Open and is started in Start.
package nodehealth
