package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strings"
)

// Confirm asks a question, and returns an error unless the answer is yes. The command must have the flag --yes.
func (a *App) Confirm(ctx context.Context, question string) error {
	fmt.Fprint(a.ErrOut, question, " [y/N] ")
	typed := make(chan string, 1)
	go func() { // a read cannot be interrupted; it ends with the process
		line, _ := bufio.NewReader(a.In).ReadString('\n')
		typed <- line
	}()
	select {
	case <-ctx.Done():
	case line := <-typed:
		if answer := strings.ToLower(strings.TrimSpace(line)); answer == "y" || answer == "yes" {
			return nil
		}
		if strings.HasSuffix(line, "\n") {
			return errors.New("not confirmed, so nothing was changed")
		}
	}
	fmt.Fprintln(a.ErrOut)
	return errors.New("not confirmed, so nothing was changed; in a script, give --yes")
}
