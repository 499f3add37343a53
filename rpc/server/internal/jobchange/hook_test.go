package jobchange

import (
	"context"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
)

func TestAHookIsKilledWithItsChildren(t *testing.T) {
	program := filepath.Join(t.TempDir(), "hook")
	if err := syscall.Mkfifo(program+".fifo", 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(program, []byte("#!/bin/sh\nsleep 60 > \"$0.fifo\" &\nwait\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	s := New(Config{Core: core.New(core.Config{Log: slog.New(slog.DiscardHandler)})})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	childEnded := make(chan error, 1)
	go func() {
		fifo, err := os.Open(program + ".fifo") // It returns when the child runs, and reaches its end when the child has ended.
		cancel()
		if err == nil {
			_, err = io.ReadAll(fifo)
			fifo.Close()
		}
		childEnded <- err
	}()
	if _, err := s.runHook(ctx, program, hookQuestion{owner: &apiv1.Principal{}}, &apiv1.JobSpec{}); err == nil {
		t.Error("a killed hook accepted the job")
	}
	select {
	case err := <-childEnded:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(30 * time.Second):
		t.Error("the hook's child outlives the hook")
	}
}
