// Package extension runs the witness protocol of package node/lease/witness for an agent, a lease keeper or a simulated agent. An Extender
// asks the node's witnesses when its lease runs out. A Service answers as a witness of other nodes. A File is their memory on disk.
//
// Invariants:
//   - A node with self-fencing work keeps a connection to each witness open, so an outage needs no new one. If all that work has a
//     fence delay, it opens them only after the work has run for a while.
//   - A list of witnesses is confirmed to the leader only when it is saved and no extension under an older list can be in force.
//
// No lock is held during a call to a witness or during a callback other than Config.Save.
package extension
