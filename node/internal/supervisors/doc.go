// Package supervisors signals supervisors that do not answer. It finds them by their command lines, because one that hangs does not
// tell its process id. Package node calls it.
package supervisors
