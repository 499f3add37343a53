// Package constraint reads and judges what --constraint asks of nodes, in Slurm's language:
//
//	a&b, a,b        each node has both
//	a|b             each node has one of them
//	(a|b)&c         parentheses; without them operators are read from left to right, as Slurm does
//	[r1|r2]         all nodes have the same one of them
//	a*2&b*1         2 nodes have a and another has b
//	[a*2&b*4]       the same
//
// Invariants: parsing never fails without a sentence that names the place; what Parse accepts, String writes in a form that means the same.
// A node fills one place of a count: with a*2&b*1 three nodes are needed, whatever they have.
//
// The state machine refuses by it, and the planner chooses by it. It knows nothing of nodes but their features.
//
// It is not meant for other programs.
package constraint
