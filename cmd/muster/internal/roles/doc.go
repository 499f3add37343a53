// Package roles is `muster role`: it lists the roles of a job, waits for them, prints their addresses, and changes a running service.
// The controllers decide what is ready; this package only reads JobService.GetRoles.
package roles
