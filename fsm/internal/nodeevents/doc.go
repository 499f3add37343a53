// Package nodeevents keeps the periods in which nodes were down or drained, for sacctmgr show event.
//
// An event is stored when it ends; until then the node's own record describes it. There are at most maxEvents records,
// and the oldest go first. Package fsm calls it. No decision depends on a record.
package nodeevents
