package launch

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
)

// readInBackgroundAndForeground is the job that the shell starts.
func readInBackgroundAndForeground() {
	buffer := make([]byte, 64)
	ctx, cancel := context.WithTimeout(context.Background(), 3*foregroundPause)
	defer cancel()
	_, err := readInput(ctx, os.Stdin, buffer)
	fmt.Printf("background: %v\n", err)
	n, _ := readInput(context.Background(), os.Stdin, buffer)
	fmt.Printf("foreground: %s", buffer[:n])
}

func TestInputInTheBackgroundOfATerminalWaitsForTheForeground(t *testing.T) {
	if os.Getenv("MUSTER_TEST_BACKGROUND_JOB") != "" {
		readInBackgroundAndForeground()
		return
	}
	keyboard, terminal := slurmtest.Pty(t, 24, 80)
	output, outputEnd, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer output.Close()
	shell := exec.CommandContext(t.Context(), "bash", "-mc", `"$0" -test.run="$1" & read -r; fg >&2`, os.Args[0], t.Name())
	shell.Env = append(os.Environ(), "MUSTER_TEST_BACKGROUND_JOB=1")
	shell.Stdin, shell.Stdout, shell.Stderr = terminal, outputEnd, terminal
	shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := shell.Start(); err != nil {
		t.Skip("needs bash: ", err)
	}
	t.Cleanup(func() { _ = shell.Wait() })
	outputEnd.Close()
	if err := output.SetReadDeadline(time.Now().Add(20 * time.Second)); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewReader(output)
	if line, err := lines.ReadString('\n'); line != "background: context deadline exceeded\n" {
		t.Fatalf("the job printed %q, error %v; it may be stopped", line, err)
	}
	fmt.Fprint(keyboard, "for the shell\nfor the job\n")
	if line, err := lines.ReadString('\n'); line != "foreground: for the job\n" {
		t.Errorf("the job printed %q, error %v", line, err)
	}
}
