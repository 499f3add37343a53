package wallclock

import (
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strconv"
	"strings"
	"time"
)

const (
	// probeOffset is far more than any delay could explain.
	probeOffset = 24 * 60 * 60
	// probeTries covers the moment in which a new process has no vDSO yet.
	probeTries = 20
)

// Probe shifts the clock of a `date` process, and fails unless it prints the shifted time.
func Probe() error {
	var output strings.Builder
	date := exec.Command("date", "--file=-", "+%s")
	date.Stdout = &output
	input, err := date.StdinPipe()
	if err != nil {
		return err
	}
	if err := date.Start(); err != nil {
		return err
	}
	for range probeTries {
		time.Sleep(50 * time.Millisecond)
		err = Shift(date.Process.Pid, probeOffset)
		if err == nil {
			break
		}
	}
	before := time.Now().Unix()
	_, writeErr := io.WriteString(input, "now\n")
	if err := errors.Join(err, writeErr, input.Close(), date.Wait()); err != nil {
		return err
	}
	shown, err := strconv.ParseInt(strings.TrimSpace(output.String()), 10, 64)
	if err != nil {
		return err
	}
	if shown < before+probeOffset {
		return fmt.Errorf("a clock that was shifted by %d s is ahead by %d s", probeOffset, shown-before)
	}
	return nil
}
