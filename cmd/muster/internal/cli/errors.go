package cli

import (
	"context"
	"errors"
	"fmt"
	"os"

	"connectrpc.com/connect/v2"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/job/noanswer"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Exit codes; see the documentation of cmd/muster.
const (
	ExitFailed   = 1
	ExitUsage    = 2
	ExitNoAnswer = 3
	ExitNoNotice = 4
)

// ErrFlagsAdded from a command's FlagErrorFunc makes Execute parse the command line a second time.
var ErrFlagsAdded = errors.New("the command has further flags now")

// Execute runs one command line and returns the exit code.
func (a *App) Execute(ctx context.Context, root *cobra.Command, args []string) int {
	root.SetFlagErrorFunc(func(c *cobra.Command, err error) error {
		return Usagef("%v: see `%s --help`", explainNumberError(err), c.CommandPath())
	})
	root.SetArgs(args)
	root.SetIn(a.In)
	root.SetOut(a.Out)
	root.SetErr(a.ErrOut)
	err := root.ExecuteContext(ctx)
	if errors.Is(err, ErrFlagsAdded) {
		err = root.ExecuteContext(ctx)
	}
	if err == nil {
		return 0
	}
	if code, ok := errors.AsType[*ExitError](err); ok {
		if code.Err != nil {
			a.printError(code.Err)
		}
		return code.Code
	}
	a.printError(err)
	if _, isUsage := errors.AsType[*usageError](err); isUsage {
		return ExitUsage
	}
	if IsNoAnswer(err) {
		noanswer.Report(ctx, os.Getenv, err)
		return ExitNoAnswer
	}
	return ExitFailed
}

// printError writes an error for people: the sentence of the cluster if it gave one, else what failed.
func (a *App) printError(err error) {
	if _, isRemote := errors.AsType[*connect.Error](err); isRemote {
		text := errdetail.Sentence(err)
		if reason := errdetail.Reason(err); reason != "" {
			text += " [" + reason + "]"
		}
		fmt.Fprintln(a.ErrOut, "muster:", text)
		return
	}
	fmt.Fprintln(a.ErrOut, "muster:", err)
}

// IsNoAnswer tells whether the cluster did not say yes or no.
func IsNoAnswer(err error) bool {
	if remote, ok := errors.AsType[*connect.Error](err); ok {
		switch remote.Code() {
		case connect.CodeUnavailable, connect.CodeDeadlineExceeded, connect.CodeUnauthenticated:
			return true
		}
		return false
	}
	return errors.Is(err, errNoAgent)
}

// usageError is a command line that makes no sense.
type usageError struct{ sentence string }

func (e *usageError) Error() string { return e.sentence }

// Usagef makes an error that ends the program with ExitUsage.
func Usagef(format string, args ...any) error { return &usageError{fmt.Sprintf(format, args...)} }

// ExitError ends the program with a code of its own.
type ExitError struct {
	Code int
	Err  error // nil: nothing is left to say
}

func (e *ExitError) Error() string { return fmt.Sprintf("exit code %d", e.Code) }

// ReportRefusals turns the refusals of an answer into an error; each is shown.
func (a *App) ReportRefusals(refusals []*apiv1.ErrorDetail) error {
	if len(refusals) == 0 {
		return nil
	}
	for _, r := range refusals {
		fmt.Fprintf(a.ErrOut, "muster: %s [%s]\n", r.Sentence, r.Reason)
	}
	return &ExitError{Code: ExitFailed}
}

// PrintWarnings writes the cluster's warnings to standard error.
func (a *App) PrintWarnings(warnings []string) {
	for _, warning := range warnings {
		fmt.Fprintf(a.ErrOut, "muster: warning: %s\n", notation.Printable(warning))
	}
}

// ReportChange prints the answer to a change with --json, and otherwise calls describe. Then it reports the refusals.
func (a *App) ReportChange(answer proto.Message, refusals []*apiv1.ErrorDetail, describe func()) error {
	if !a.JSON {
		describe()
	} else if err := a.PrintJSON(answer); err != nil {
		return err
	}
	return a.ReportRefusals(refusals)
}
