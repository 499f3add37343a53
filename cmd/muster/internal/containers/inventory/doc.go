// Package inventory lists and removes the calling user's named containers, on the node of the task in which it runs.
//
// It works on the files in the agent's directory, with the user's own rights, and calls neither the agent nor a controller. It never
// removes a container that a step uses. Caller: `muster containers`.
package inventory
