// Package login finds the token, CA and addresses with which commands call a cluster without an agent.
//
// They come from the environment, or from the file that `muster login` writes. On a host with an agent the file is not even looked
// for, unless a variable names it: home directories are shared and may be slow, and jobs must keep their own identity.
//
// It is called by rpc/client and by the commands. It links no TLS, because muster-slurm asks it at every start.
//
// It is not meant for other programs.
package login
