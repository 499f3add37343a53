package hostsetup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// bootstrapFile holds the first configuration while the cluster is founded.
const bootstrapFile = "bootstrap.json"

// bootstrap runs the controller with --bootstrap until the cluster has an id, and stops it again. So the controller that stays
// runs without that option, and cannot found a second cluster if it loses its disk.
func (s *setup) bootstrap(ctx context.Context, configuration *apiv1.Configuration) error {
	text, err := protojson.Marshal(configuration)
	if err != nil {
		return err
	}
	path := filepath.Join(s.controller.Dir, bootstrapFile)
	if err := atomicfile.WriteDurable(path, text, 0o600); err != nil {
		return err
	}
	defer os.Remove(path)

	// The kernel sends Pdeathsig when the thread that started the process ends.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	running, stop := context.WithTimeout(ctx, waitTimeout)
	defer stop()
	var log strings.Builder
	controller := exec.CommandContext(running, s.host.Program(hostctl.Controller), "--config", s.host.ConfigPath(hostctl.Controller),
		"--bootstrap", path, "--timing", "development", "--log-level", "warn")
	controller.Stderr = &log
	controller.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	controller.Cancel = func() error { return controller.Process.Signal(syscall.SIGTERM) }
	controller.WaitDelay = waitTimeout
	if err := controller.Start(); err != nil {
		return fmt.Errorf("start the controller: %w", err)
	}
	exited := make(chan error, 1)
	go func() { exited <- controller.Wait() }()

	for {
		select {
		case err := <-exited:
			if exists(markerPath(s.controller)) {
				return nil
			}
			return fmt.Errorf("the controller did not found the cluster (%w):\n%s", errors.Join(ctx.Err(), err), strings.TrimSpace(log.String()))
		case <-time.After(pollInterval):
			if exists(markerPath(s.controller)) {
				stop()
			}
		}
	}
}
