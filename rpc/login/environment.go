package login

import (
	"slices"
	"strings"

	"github.com/muster-hpc/muster/rpc/internal/jwtform"
	"github.com/muster-hpc/muster/rpc/tokentext"
)

// IsCredential reports whether a variable holds or locates a token. A job does not inherit it: the cluster stores the job's
// environment, and the job has its node's agent.
func IsCredential(name, value string) bool {
	switch name {
	case TokenVariable, TokenFileVariable, FileVariable:
		return true
	case SlurmTokenVariable:
		return tokentext.IsServiceToken(jwtform.Unwrap(value))
	}
	return false
}

// hostVariables describe the submitting host and its user. The job's node sets its own.
var hostVariables = []string{"HOME", "USER", "LOGNAME", "SHELL", "PATH", "LD_LIBRARY_PATH", "TMPDIR", "HOSTNAME", "SSH_AUTH_SOCK"}

// WithoutHostVariables returns the environment that a job inherits from a host outside the cluster.
func WithoutHostVariables(environ []string) []string {
	return slices.DeleteFunc(slices.Clone(environ), func(pair string) bool {
		name, _, _ := strings.Cut(pair, "=")
		return slices.Contains(hostVariables, name) || strings.HasPrefix(name, "XDG_")
	})
}
