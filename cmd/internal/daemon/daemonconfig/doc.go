// Package daemonconfig gives a daemon a configuration file whose keys are the names of its flags.
//
// The flag definitions are the only list of options: the file's parser, the commented file that `muster init` writes and
// the daemon's help are all derived from them. A flag on the command line wins over the file.
package daemonconfig
