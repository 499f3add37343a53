package testbed

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"time"
)

const (
	// retryTimeout is how long a step is repeated that one fault can hold up. It is above the longest fault plus lost_after_ms.
	retryTimeout = 2 * time.Minute
	// procedureTimeout is for the operator's procedures, which a series of overlapping faults can hold up.
	procedureTimeout = 10 * time.Minute
	retryInterval    = 2 * time.Second
)

var (
	healthyVoter = regexp.MustCompile(`(?m)^\S+ +(leader|voter) .* [0-9a-f]{32} *$`)
	goCrash      = regexp.MustCompile(`(?m)^((panic|fatal error): |WARNING: DATA RACE).*|(recovered from a panic|the state machine panicked).*`)
)

// Retry repeats a step until it succeeds, and returns the last error if that takes too long.
func Retry(ctx context.Context, step func() error) error { return retryFor(ctx, retryTimeout, step) }

func retryFor(ctx context.Context, timeout time.Duration, step func() error) error {
	deadline := time.Now().Add(timeout)
	for {
		err := step()
		if err == nil || time.Now().After(deadline) || !Sleep(ctx, retryInterval) {
			return err
		}
	}
}

// Insist is Run, repeated until the line succeeds. The log has the last line of each failure.
func (h *Host) Insist(ctx context.Context, line string) (output string, err error) {
	err = retryFor(ctx, procedureTimeout, func() error {
		output, err = h.Run(ctx, line)
		if err != nil {
			text := err.Error()
			h.bed.Logf("the operator will try again after: %s", text[strings.LastIndexByte(text, '\n')+1:])
		}
		return err
	})
	return output, err
}

// Await waits until a line succeeds on the admin's host.
func (b *Testbed) Await(ctx context.Context, line string) error {
	return retryFor(ctx, procedureTimeout, func() error {
		_, err := b.Host(Admin).Run(ctx, line)
		return err
	})
}

// AwaitControllers waits until all controllers vote and none reports trouble.
func (b *Testbed) AwaitControllers(ctx context.Context) error {
	return Retry(ctx, func() error {
		members, err := b.Host(Admin).Run(ctx, "muster cluster members")
		if err == nil && len(healthyVoter.FindAllString(members, -1)) != len(b.site.Controllers) {
			return fmt.Errorf("not all controllers are healthy voters:\n%s", members)
		}
		return err
	})
}

// AwaitRecovery waits until all controllers and nodes are in service. The only repair is to resume drained nodes.
func (b *Testbed) AwaitRecovery(ctx context.Context) error {
	if err := b.AwaitControllers(ctx); err != nil {
		return err
	}
	return Retry(ctx, func() error {
		if err := b.ResumeDrainedNodes(ctx); err != nil {
			return err
		}
		troubled, err := b.Host(Admin).Run(ctx, "sinfo -h -R -o '%N %E'")
		if err == nil && troubled != "" {
			return fmt.Errorf("nodes are out of service:\n%s", troubled)
		}
		return err
	})
}

// ResumeDrainedNodes does what an operator does after a repair.
func (b *Testbed) ResumeDrainedNodes(ctx context.Context) error {
	drained, err := b.Host(Admin).Run(ctx, "sinfo -h -N -t drain -o '%N %E' | sort -u")
	if err != nil {
		return err
	}
	for line := range strings.Lines(drained) {
		node, reason, _ := strings.Cut(strings.TrimSpace(line), " ")
		b.Logf("resuming %s, which is drained: %s", node, reason)
		if _, err := b.Host(Admin).Run(ctx, "muster nodes resume "+node); err != nil {
			return err
		}
	}
	return nil
}

// CheckForCrashes fails if a daemon has panicked. The restart would hide that.
func (b *Testbed) CheckForCrashes() error {
	var crashes []error
	for _, h := range b.hosts {
		for _, daemon := range h.daemons {
			path := h.logPath(daemon)
			log, err := os.ReadFile(path)
			if errors.Is(err, fs.ErrNotExist) { // a controller that was installed by hand has no agent
				continue
			}
			if crash := goCrash.Find(log); crash != nil {
				err = fmt.Errorf("%s: %s", path, crash)
			}
			crashes = append(crashes, err)
		}
	}
	return errors.Join(crashes...)
}
