// Package credentials finds the calling user's login for a registry: first in enroot's .credentials file, then in the configuration
// of Docker or Podman. The process's environment locates the files.
//
// Invariant: no error repeats a part of those files, or the output of a program that they name.
package credentials
