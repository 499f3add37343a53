// Package orderlists names the texts in a node's order that grow with the job's width: node lists, and lists of counts.
//
// A controller replaces the long ones by keys, and sends a node each only once, in SyncResponse.lists. The agent puts them back
// before anything else reads the order.
package orderlists
