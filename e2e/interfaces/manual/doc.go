// Package manual tests the documentation. It runs the commands of the user guides against a local cluster, compares
// their output with what the page shows, and checks that links resolve. Follow does the same for an operator's
// page, on the hosts of package hosts.
//
// Each page gets one bash, an empty working directory and a fresh cluster, so job ids start at 1. The test starts the
// cluster unless the page runs `muster dev up` itself.
//
// In a ```console block, a line that starts with "$ " is a command; a trailing backslash or pipe continues it. The
// lines up to the next command are its stdout and stderr. A command shown without output must also exit with 0.
// HTML comments directly above a block change how it is treated:
//
//	<!-- file: NAME -->      write the block to the executable file NAME
//	<!-- retry: PREFIX -->   repeat commands that start with PREFIX until their output matches
//	<!-- needs: curl jq -->  skip the block if one of these programs is missing
//	<!-- not run: REASON --> never run the block
//
// Any other shell block is an error. In the shown output:
//
//   - "..." matches any text within a line, and on a line of its own any number of lines;
//   - a timestamp, duration or percentage matches any other, "alice" any user, and blanks any run of blanks;
//   - /home/alice stands for the working directory and /tmp/muster for the cluster's, in commands too.
//
// After a deliberate change of output, run `go test ./e2e/interfaces/manual -update` and review the diff: it replaces each
// output that does not match, wildcards included.
//
// It is not meant for other programs.
package manual
