// Package stepbinding identifies the environment variables in which a task is told its CPU binding.
//
// A job or step that is submitted from a task must not inherit them: they describe other CPUs. The submitting commands and the
// agent both remove them, because either may be the older release.
//
// It is not meant for other programs.
package stepbinding
