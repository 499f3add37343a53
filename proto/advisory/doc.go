// Package advisory knows the fields of a job that only advise the cluster: the job has the same result without them.
//
// A cluster that is too old for them takes the job without them, with a warning. Controllers drop them below feature level 8, and
// commands drop them for a controller that does not know them.
//
// It is not meant for other programs.
package advisory
