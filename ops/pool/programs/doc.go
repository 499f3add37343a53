// Package programs is the provider that runs a site's programs, as Slurm runs ResumeProgram, SuspendProgram and
// ResumeFailProgram: on the leader, as the controller's user, with a host list as the only argument.
//
// A program runs in its own session and writes to a file, so it survives the end of the leader's term and the death of
// the controller. The provider cannot list machines, so the resume program is never run twice for one request.
//
// It is not meant for other programs.
package programs
