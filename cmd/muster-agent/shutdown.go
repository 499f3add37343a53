package main

import (
	"context"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/daemon/eviction"
)

// systemdTimeout bounds the delay of the agent's stop if systemd does not answer.
const systemdTimeout = 5 * time.Second

// outlastShutdown returns a context that ends with stopping. If systemd stops the agent because the machine shuts down, it ends
// only after the node's jobs have had their notice. Jobs outlive any other stop of the agent.
func (d *declared) outlastShutdown(stopping context.Context, log *slog.Logger) (context.Context, context.CancelFunc) {
	dir, err := d.absDir()
	if err != nil || d.Login || os.Getenv(jobsUnitVariable) == "" {
		return context.WithCancel(stopping)
	}
	node := eviction.Node{Name: d.Name, Controllers: d.Controllers, TLSDir: filepath.Join(dir, "tls"), AgentAddress: d.Listen, Log: log}
	ctx, cancel := context.WithCancel(context.WithoutCancel(stopping))
	context.AfterFunc(stopping, func() {
		defer cancel()
		if isShuttingDown(ctx) {
			node.EvictForShutdown(ctx)
		}
	})
	return ctx, cancel
}

func isShuttingDown(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, systemdTimeout)
	defer cancel()
	state, _ := exec.CommandContext(ctx, "systemctl", "is-system-running").Output() // It fails in every state but "running".
	return strings.TrimSpace(string(state)) == "stopping"
}
