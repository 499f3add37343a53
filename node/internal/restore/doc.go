// Package restore is what a node does when the controllers' state has gone back in time, by a restore or by a rollback. A Tracker
// notices that, changes the orders accordingly, and writes the inventory that the controllers ask for.
//
// While a restore is open, the controllers ask every node what it runs and has run, and adopt the running work. The node ends nothing
// for being unknown, and starts nothing that the restored state was launching (open.go, inventory.go).
//
// A restore is settled without the nodes that it does not know. So the node keeps unknown work from before a restore for adoption.Wait,
// and goes on reporting it. The controllers adopt it once all its nodes have reported, or order its end if they never can (late.go).
//
// Any other work of an earlier incarnation that the complete set of orders does not name was placed in the lost part of the history: the
// controllers count its devices as free, and nobody can cancel it. The node ends such work, and admits nothing new until it is gone. This
// rule needs no memory, so it also holds across a restart of the agent (rollback.go).
//
// A Tracker never changes an attempt: it reads them as values. It has no lock, because its answers must fit the attempts that it has
// read. The agent makes all calls under the lock of the attempts.
package restore
