// Package recoverycases has the failures from which a job must recover alike in every kind of installation.
//
// The tests of the systemd unit (e2e/deployment/guests), of a default pod (e2e/deployment/kubernetes/live) and of `muster start` (e2e/slurm/inslurm) run
// the same script as an ordinary user, in a shared directory. It needs only bash and Debian's perl-base.
package recoverycases

import _ "embed"

// Script runs all cases, and prints a line for each. A case that fails prints its job too. A node must have at most 2 GB
// of memory, or enforce --mem.
//
//go:embed cases.sh
var Script string

// Want is the output of Script in a sound installation.
const Want = `crash: ok
hang: ok
silent_evaluation: ok
redirected_log: ok
found_saves: ok
notice: ok
out_of_memory: ok`
