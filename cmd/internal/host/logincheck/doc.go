// Package logincheck decides whether a user may log in to a compute node, and has the session put into the user's job.
// `muster pam-check` calls it for pam_exec.
//
// It fails closed: a user is admitted only as root, as a member of an allowed group, or when the local agent says that the user
// has a job on the node. It never calls a controller, and never reads the environment, which the user may influence.
package logincheck
