// Package enroot reads the defaults of containers where sites and users of Pyxis have set them: in enroot's variables and
// configuration files.
//
// Caller: the agent, for each container of a step. The package evaluates no shell expression, although enroot does, and reads no file
// that a job names.
package enroot
