package sbatch

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/rpc/login"
)

// defaultLoginTimeout lets a profile on a slow file system finish, and ends one that waits for input.
const defaultLoginTimeout = 30 * time.Second

// loginTimeout reads the value of --get-user-env: seconds, and Slurm's mode letter S or L, which both mean a login shell here.
func loginTimeout(text string) time.Duration {
	seconds, err := strconv.ParseUint(strings.TrimRight(text, "SLsl"), 10, 16)
	if err != nil || seconds == 0 {
		return defaultLoginTimeout
	}
	return time.Duration(seconds) * time.Second
}

// loginMarker separates what the profile prints from the variables.
const loginMarker = "MUSTER-LOGIN-ENVIRONMENT"

// withLoginEnvironment adds the variables of a login shell that env lacks, for --get-user-env. A failure is only a warning.
func withLoginEnvironment(ctx context.Context, s *session.Session, env []byte, timeout time.Duration) []byte {
	variables, err := readLoginEnvironment(ctx, s, timeout)
	if err != nil {
		s.Line("warning: the job gets no login environment (--get-user-env): %v", err)
		return env
	}
	exported := map[string]bool{"HOME": true} // The node takes it from the user database; the caller's may be stale, as under sudo.
	for pair := range bytes.SplitSeq(env, []byte{0}) {
		name, _, _ := bytes.Cut(pair, []byte("="))
		exported[string(name)] = true
	}
	for pair := range bytes.SplitSeq(variables, []byte{0}) {
		name, text, isVariable := bytes.Cut(pair, []byte("="))
		if isVariable && !exported[string(name)] && !login.IsCredential(string(name), string(text)) {
			env = append(append(env, pair...), 0)
		}
	}
	return env
}

func readLoginEnvironment(ctx context.Context, s *session.Session, timeout time.Duration) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	shell := cmp.Or(s.Get("SHELL"), "/bin/sh")
	cmd := exec.CommandContext(ctx, shell, "-c", "echo "+loginMarker+"; exec /usr/bin/env -0")
	cmd.Args[0] = "-" + filepath.Base(shell) // every shell takes this for a login; csh refuses -l beside -c
	cmd.Env = []string{"PATH=/usr/local/bin:/usr/bin:/bin", "SHELL=" + shell}
	for _, name := range []string{"HOME", "USER", "LOGNAME"} {
		if text, isSet := s.Lookup(name); isSet {
			cmd.Env = append(cmd.Env, name+"="+text)
		}
	}
	output := &boundedOutput{}
	cmd.Stdout = output
	cmd.WaitDelay = time.Second // a profile may leave a daemon that holds the pipe
	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return nil, fmt.Errorf("login shell %s: %w", shell, cmp.Or(ctx.Err(), err))
	}
	_, variables, found := bytes.Cut(output.data, []byte(loginMarker+"\n"))
	if !found {
		return nil, fmt.Errorf("login shell %s ended in its profile", shell)
	}
	return variables, nil
}

// boundedOutput keeps no more than a job's environment may have.
type boundedOutput struct{ data []byte }

func (b *boundedOutput) Write(p []byte) (int, error) {
	if len(b.data)+len(p) > submit.MaxEnvironmentBytes {
		return 0, fmt.Errorf("more than %d bytes of output", submit.MaxEnvironmentBytes)
	}
	b.data = append(b.data, p...)
	return len(p), nil
}
