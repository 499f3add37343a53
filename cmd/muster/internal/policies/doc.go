// Package policies is `muster policy`: it shows and changes what Muster may do to a job, and tries a policy file without a cluster.
//
// Package recovery reads the file and the words of a change. Trying a file changes no file.
package policies
