// Package containers is `muster containers`, which lists and removes a user's named containers on the node where it runs.
package containers
