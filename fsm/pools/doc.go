// Package pools has the rules of node pools: their defaults and validation, which nodes may be requested or released, and how long
// a pool backs off.
//
// Every name of a pool is a node record with a power state. A node whose power state is not UP is DOWN without having failed.
//
// The package only reads views. The state machine decides by these rules, and the planner and the provider loop call the same
// functions, so that they propose only what Apply accepts.
//
// It is not meant for other programs.
package pools
