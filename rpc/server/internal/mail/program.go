package mail

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hpc/muster/ops/subprocess"
)

// maxOutputBytes is how much of a failed program's output is logged.
const maxOutputBytes = 512

// runProgram runs the mail program with an empty body. After the timeout it kills the program's process group.
func runProgram(ctx context.Context, program string, arguments, variables []string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	cmd := subprocess.Command(ctx, program, arguments...)
	cmd.Dir = "/"
	cmd.Env = append(variables, "PATH="+subprocess.SystemPath, "LANG=C.UTF-8")
	output := subprocess.Head{Limit: maxOutputBytes}
	cmd.Stdout, cmd.Stderr = &output, &output
	switch err := subprocess.RunForStatus(cmd); {
	case err == nil:
		return nil
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return fmt.Errorf("%s did not end within %s", program, timeout)
	default:
		return fmt.Errorf("%s: %w: %q", program, err, strings.TrimSpace(output.String()))
	}
}
